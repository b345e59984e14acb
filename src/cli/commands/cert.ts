import { Command } from 'commander'
import { READ_FAILURE_HINT } from '../../api/status/client-certificates/findings.ts'
import {
  forgetClient, readClientRecords, readLatestClientRecords
} from '../../api/status/client-certificates/records.ts'
import { assessExpiry, sortByExpiry } from '../../api/status/client-certificates/rules.ts'
import type { ClientRecord, ExpiryState } from '../../api/status/client-certificates/rules.ts'
import { clusterOptions } from '../../config/options.ts'
import { path } from '../../config/parse.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import type { Store } from '../../lib/etcd.ts'
import { withClusterAccess, withLongTimeouts } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { jsonOption, withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatColumns } from '../output/columns.ts'
import { printResult } from '../output/result.ts'
import { printWarning } from '../output/warnings.ts'
import type { TargetedFlags } from '../target.ts'
import { issueCommand } from './cert-issue.ts'
import { renewCaCommand } from './renew-ca.ts'
import { rotateCaCommand } from './rotate-ca.ts'

const UNITS_MS = [['d', 86_400_000], ['h', 3_600_000], ['m', 60_000], ['s', 1_000]] as const

/** An entry in the JSON output of `cert list` and `cert forget`. The times are in RFC 3339. */
interface ClientSummary extends Pick<ClientRecord, 'name' | 'host' | 'directory'> {
  readonly issuedAt: string
  readonly expiresAt: string
  readonly state: ExpiryState
}

interface ForgetFlags extends TargetedFlags, JsonFlag {
  readonly host?: string
  readonly out?: string
}

/** Creates the `lockkeeper cert` command and its subcommands. */
export function certCommand (): Command {
  return new Command('cert').summary('manage client certificates, and renew or rotate the CAs')
    .addCommand(issueCommand())
    .addCommand(listCommand())
    .addCommand(forgetCommand())
    .addCommand(renewCaCommand())
    .addCommand(rotateCaCommand())
}

function listCommand (): Command {
  const command = new ActionCommand('list', { dropPrivileges: 'for-target' })
    .summary('show when the client certificates expire')
    .description('Lists the certificates that `lockkeeper cert issue` has recorded on any node, with the earliest ' +
      'expiry first. For the members\' certificates, see `lockkeeper member list`.')
    .addOption(jsonOption())
  return withOptions(command, clusterOptions()).action(async (flags: TargetedFlags & JsonFlag) => {
    const records = await withClusterAccess(flags.target, async ({ deps }) => readRecords(deps.store))
    printResult(sortByExpiry(records).map(summarize), flags, formatTable)
  })
}

async function readRecords (store: Store): Promise<readonly ClientRecord[]> {
  const latest = await readLatestClientRecords(store)
  if (latest.ok) return latest.records
  const local = await readClientRecords(store)
  if (!local.ok) {
    throw new LockkeeperError(`cannot list the certificates: ${local.message}`, { hint: READ_FAILURE_HINT })
  }
  printWarning('etcd did not confirm its quorum, so this list may be out of date')
  return local.records
}

function forgetCommand (): Command {
  const command = new ActionCommand('forget', { dropPrivileges: 'for-target' })
    .summary('stop warning about the certificate of a retired client')
    .description('Deletes a client\'s records from `lockkeeper cert list`. This does not revoke its certificate, ' +
      'or delete its files. Exits with status 1 if no record matches.')
    .argument('<name>', 'the client\'s name')
    .option('--host <host>', 'only the certificates that were issued on this host')
    .option('--out <dir>', 'only the certificates that were written to this directory', path)
    .addOption(jsonOption())
  return withOptions(command, clusterOptions()).action(async (name: string, flags: ForgetFlags) => {
    const selector = { name, host: flags.host, directory: flags.out }
    const result = await withClusterAccess(flags.target, async ({ deps }) =>
      forgetClient(withLongTimeouts(deps.store), selector))
    if (!result.ok) {
      throw new LockkeeperError(`cannot confirm that ${name} is forgotten: ${result.message}`,
        { hint: READ_FAILURE_HINT })
    }
    if (result.forgotten.length === 0) {
      throw new LockkeeperError(`cannot forget ${name}: no record matches`, { hint: 'See `lockkeeper cert list`' })
    }
    printResult(result.forgotten.map(summarize), flags, formatForgotten)
  })
}

function summarize (record: ClientRecord): ClientSummary {
  return {
    name: record.name,
    host: record.host,
    directory: record.directory,
    issuedAt: new Date(record.issuedAtMs).toISOString(),
    expiresAt: new Date(record.expiresAtMs).toISOString(),
    state: assessExpiry(record, Date.now())
  }
}

function formatTable (clients: readonly ClientSummary[]): string {
  if (clients.length === 0) return 'No client certificates are recorded.'
  const rows = clients.map(({ name, state, expiresAt, host, directory }) =>
    [name, state, formatExpiry(expiresAt), formatResidualTime(expiresAt), host, directory])
  return formatColumns([['NAME', 'STATE', 'EXPIRES', 'RESIDUAL TIME', 'HOST', 'DIRECTORY'], ...rows])
}

/** Formats the remaining time in its largest unit, as kubeadm does: `364d`, `5h`. */
function formatResidualTime (expiresAt: string): string {
  const remainingMs = Date.parse(expiresAt) - Date.now()
  for (const [unit, unitMs] of UNITS_MS) {
    if (remainingMs >= unitMs) return `${Math.floor(remainingMs / unitMs)}${unit}`
  }
  return '-'
}

function formatForgotten (clients: readonly ClientSummary[]): string {
  const lines = clients.map(({ name, host, directory }) => `Forgot ${name}, in ${directory} on ${host}.`)
  return [...lines, 'This does not revoke anything: a certificate works until it expires.'].join('\n')
}
