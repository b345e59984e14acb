/** Reports the expiry of client certificates. These are only warnings, because a certificate may be out of use. */
import type { ClusterView } from '../../admission/rules/types.ts'
import { formatDuration, formatExpiry } from '../../lib/duration.ts'
import type { Store } from '../../lib/etcd.ts'
import { quoteShellArg } from '../../lib/sanitize.ts'
import { DEFAULT_CERT_TTL_MS } from '../../pki/validity.ts'
import { warningFinding } from '../findings.ts'
import type { Finding } from '../findings.ts'
import { readClientRecords } from './records.ts'
import { assessExpiry, sortByExpiry } from './rules.ts'
import type { ClientRecord } from './rules.ts'

export const READ_FAILURE_HINT = 'If etcd is unavailable, try again once it has recovered. If the key is malformed, ' +
  'see "Missing records" in docs/clients.md'

/** Returns a warning for each recorded certificate that is about to expire, or has expired. */
export async function checkClientCertificates (
  store: Store, { stale }: Pick<ClusterView, 'stale'>, nowMs = Date.now()
): Promise<Finding[]> {
  const read = await readClientRecords(store)
  if (read.ok) return sortByExpiry(read.records).flatMap(record => diagnoseClient(record, nowMs))
  // The outage has a finding of its own.
  if (stale) return []
  const message = `Cannot check the client certificates: ${read.message}.`
  return [warningFinding('CheckIncomplete', message, `${READ_FAILURE_HINT}.`)]
}

function diagnoseClient (record: ClientRecord, nowMs: number): Finding[] {
  const state = assessExpiry(record, nowMs)
  if (state === 'valid') return []
  const { name, host, directory, expiresAtMs } = record
  const expiry = formatExpiry(new Date(expiresAtMs).toISOString(), nowMs)
  const verb = state === 'expired' ? 'expired' : 'expires'
  const forgetArgs = [name, '--host', host, '--out', directory]
  return [warningFinding(
    'ClientCertificateExpiring',
    `The certificate of the client ${name}, in ${directory} on ${host}, ${verb} on ${expiry}.`,
    'Check that you recognize it, because an etcd client can forge this record. If it is in use, run ' +
    `\`lockkeeper cert issue ${formatArgs(listIssueArgs(record))}\` on that host, and update any copies. ` +
    `Otherwise run \`lockkeeper cert forget ${formatArgs(forgetArgs)}\`. ` +
    'See "A client certificate is about to expire" in docs/runbooks.md.'
  )]
}

/** Repeats the original options. A client may stop working without them, as Patroni does with a common name. */
function listIssueArgs ({ name, directory, ttlMs, hasCommonName, endpoints }: ClientRecord): string[] {
  const args = [name, '--out', directory]
  if (ttlMs !== DEFAULT_CERT_TTL_MS) args.push('--ttl', formatDuration(ttlMs))
  if (!hasCommonName) args.push('--no-common-name')
  if (endpoints !== undefined) args.push('--endpoints', endpoints.join(','))
  return args
}

function formatArgs (args: readonly string[]): string {
  return args.map(quoteShellArg).join(' ')
}
