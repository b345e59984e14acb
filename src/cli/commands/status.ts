/** `lockkeeper status`, and the table of members that other commands print too. */
import { setTimeout as pause } from 'node:timers/promises'
import { Command } from 'commander'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import { configOption, clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { unavailableFinding } from '../../diagnostics/findings.ts'
import type { Finding } from '../../diagnostics/findings.ts'
import { describeOutage } from '../../admission/responses.ts'
import { sanitize, formatOutput } from '../../lib/sanitize.ts'
import { reportAdmission, reportMembers, formatFailureTolerance } from '../../diagnostics/status-report.ts'
import type { AdmissionStatus, MemberSummary, MembershipStatus } from '../../api/schemas.ts'
import { formatSize } from '../../lib/size.ts'
import { readConfirmedView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { probeApi } from '../api-probe.ts'
import { formatColumns } from '../output/columns.ts'
import { CommandError } from '../errors.ts'
import { withTokens } from './token.ts'

const REDRAW_EVERY_MS = 500
/** Of the token in the link that --open prints. */
const LINK_LIFE_MS = 12 * 3_600_000

interface StatusFlags extends ClusterFlags {
  readonly json?: true
  readonly watch?: true
  readonly open?: true
}

export function statusCommand (): Command {
  const command = new Command('status')
    .summary('show the members, who is joining, and who waits')
    .description('Shows the members, how many may fail, who is joining, who waits, and why. ' +
      'Exits with 1 if etcd has no quorum or does not answer.')
    .option('-w, --watch', 'keep the output up to date, until Ctrl-C')
    .option('--open', 'print a link to the live status page; it works for 12 hours, for anybody who has it')
    .option('--json', 'print JSON; with --watch, one line at each change')
  for (const option of [configOption(), ...clusterOptions()]) command.addOption(option)
  return command.action(async (flags: StatusFlags) => {
    if (flags.open === true) return printLink(flags)
    return withCluster(flags, async cluster => showStatus(cluster, flags))
  })
}

async function showStatus ({ views, policy }: Cluster, flags: StatusFlags): Promise<void> {
  const textFor = (view: ClusterView | undefined): string => {
    const isJson = flags.json === true
    if (view !== undefined) return formatOutput(reportOf(view, policy), isJson, inWords, flags.watch === true ? 0 : 2)
    return isJson ? '{"members":[],"stale":true}' : formatOutput(unavailableFinding(describeOutage(views)), false, advised).trimStart()
  }
  if (flags.watch === true) return watch(async () => textFor(await views.refresh()))
  const view = await readConfirmedView(views)
  process.stdout.write(`${textFor(view)}\n`)
  if (view === undefined) throw new CommandError('the state of the cluster is unknown')
  if (view.stale) throw new CommandError('etcd has no quorum')
}

/** Prints a link with a token behind the #, which browsers never send. */
async function printLink (flags: StatusFlags): Promise<void> {
  await withTokens(flags, async ({ tokens, url, caFile, hint }) => {
    if (url === undefined) {
      throw new CommandError('no server has run with this data directory: start one, or give its --data-dir')
    }
    const made = await tokens.create({ role: 'viewer', ttlMs: LINK_LIFE_MS, description: 'lockkeeper status --open' })
    if (!made.ok) throw new CommandError(`could not create a token for the page: ${made.message}${hint}`)
    process.stdout.write(`${sanitize(url)}/#${made.token}\n`)
    const trouble = caFile === undefined ? undefined : await probeApi({ url, caFile })
    if (typeof trouble === 'string') {
      process.stderr.write(`This host cannot reach the server now: ${sanitize(trouble)}.\n`)
    }
    process.stderr.write("Your browser will warn about the server's certificate, " +
      `unless you import its CA: ${sanitize(caFile ?? '?')}\n`)
  })
}

async function watch (look: () => Promise<string>): Promise<void> {
  const stopped = new Promise<true>(resolve => {
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => { resolve(true) })
  })
  const { createLogUpdate } = await import('log-update')
  const update = process.stdout.isTTY ? createLogUpdate(process.stdout) : undefined
  let last = ''
  do {
    const text = await look()
    if (text !== last) {
      if (update === undefined) process.stdout.write(`${text}\n`)
      else update(text)
    }
    last = text
  } while (await Promise.race([stopped, pause(REDRAW_EVERY_MS)]) !== true)
  update?.done()
}

type Report = MembershipStatus & { readonly admission: AdmissionStatus }

function reportOf (view: ClusterView, policy: Policy): Report {
  return { ...reportMembers(view), admission: reportAdmission(view, policy) }
}

function inWords ({ admission, ...members }: Report): string {
  const { lock: slot, queue: line, blocker: obstacle, findings: advice } = admission
  const lines = [formatFailureTolerance(members), '', formatMemberTable(members.members)]
  if (slot !== null) {
    const why = slot.message === null ? '' : `; ${slot.message}`
    lines.push(`Joining: ${slot.node}, at ${slot.peerAddress}${why}.`)
  }
  if (line.length > 0) lines.push(`Waiting: ${line.map(({ node }) => node).join(', ')}.`)
  if (obstacle === null) {
    lines.push('The next controller that asks is let in.')
  } else if (advice.length === 0) {
    // Otherwise the advice says why.
    lines.push(`Others wait: ${obstacle.detail}.`)
  }
  lines.push(...advice.map(advised))
  return lines.join('\n')
}

function advised ({ message: what, remediation: todo }: Finding): string {
  return `\n${what}\n  ${todo}`
}

export function formatMemberTable (members: readonly MemberSummary[]): string {
  const head = ['NAME', 'ROLE', 'HEALTH', 'VERSION', 'SIZE', 'BEHIND', 'ID', 'PEER URL']
  const rows = members.map(({ name, role, leader, health, version, dbSize, raftLag, id, peerURLs }) => [
    name === '' ? '-' : name,
    leader ? 'leader' : role,
    health,
    version ?? '-',
    dbSize === null ? '-' : formatSize(dbSize),
    raftLag === null ? '-' : String(raftLag),
    id,
    peerURLs.join(',')
  ])
  return formatColumns([head, ...rows])
}
