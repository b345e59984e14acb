import { X509Certificate } from 'node:crypto'
import type { Command } from 'commander'
import { createLogUpdate } from 'log-update'
import { readConfirmedView } from '../../admission/confirm.ts'
import { explainStaleView } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { AdmissionStatus, MembershipStatus } from '../../api/schemas/schemas.ts'
import { checkClientCertificates } from '../../api/status/client-certificates/findings.ts'
import { diagnoseMissingServer } from '../../api/status/cluster-findings.ts'
import { formatReplacementTime } from '../../api/status/countdowns.ts'
import { groupByRemediation } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { formatMaintenance } from '../../api/status/maintenance.ts'
import { formatFailureTolerance, reportAdmission, reportMembers } from '../../api/status/report.ts'
import { readReport } from '../../cluster/bootstrap/election/report.ts'
import { clusterOptions } from '../../config/options.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { createMemo } from '../../lib/memo.ts'
import { formatHint } from '../../lib/message.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { skipRepeats } from '../../lib/progress.ts'
import { formatOutput, sanitize } from '../../lib/sanitize.ts'
import { onInterrupt } from '../../lib/signals.ts'
import { diagnoseK0s } from '../../platforms/k0s/diagnosis.ts'
import { readProtection } from '../../server/k0s/local-survey.ts'
import { formatProtection, reportProtection } from '../../server/k0s/protection.ts'
import { addK0sHint } from '../../server/k0s/runbooks.ts'
import type { ServerFile } from '../../server/server-file.ts'
import { readView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { ActionCommand } from '../command.ts'
import { API_TIMEOUT_MS, checkSharedUrl, probeApi } from '../doctor/join-api.ts'
import { diagnoseOutage } from '../doctor/outage.ts'
import { checkRecordedFlags } from '../doctor/recorded-flags.ts'
import { diagnoseConflicts } from '../doctor/split-brain.ts'
import { appendDocsCommands } from '../manual/references.ts'
import { withOptions } from '../options.ts'
import type { JsonFlag } from '../options.ts'
import { formatElection, toElectionStatus } from '../output/election.ts'
import { formatMemberTable } from '../output/members.ts'
import { choosePlatform } from '../platform.ts'
import type { TargetedFlags } from '../target.ts'
import { withTokens } from '../token-store.ts'

const WATCH_INTERVAL_MS = 500
/** A name may still list a host that is gone, which must not hold up the status. `doctor` waits longer. */
const CONNECT_TIMEOUT_MS = 1_000
/** With --watch, the external URL and the members' flags are checked this often. */
const CHECK_INTERVAL_MS = 10_000
const PAGE_TOKEN_TTL_MS = 12 * 3_600_000
const ELECTION_ENDED = 'The election has ended. To see the cluster, run this command again.'

interface StatusFlags extends TargetedFlags, JsonFlag {
  readonly watch?: true
  readonly open?: true
}

type StatusReport = MembershipStatus & { readonly admission: AdmissionStatus }

/** Creates the `lockkeeper status` command. */
export function statusCommand (): Command {
  const command = new ActionCommand('status', { dropPrivileges: 'for-target' })
    .summary('show cluster membership and admission status')
    .description('Shows the members, the failure tolerance, the join in progress, the queue, and anything that ' +
      'blocks admission. On a host that waits with --bootstrap-expect, shows the election. ' +
      'Exits with status 1 unless etcd confirms that it has quorum.')
    .option('-w, --watch', 'watch for changes until interrupted')
    .option('--open', 'print a link to the live status page; anyone with the link can view it for 12 hours')
    .option('--json', 'print output as JSON (one line per change with --watch)')
  return withOptions(command, clusterOptions()).action(async (flags: StatusFlags) => {
    if (flags.open === true) return printPageLink(flags)
    if (await printElection(flags)) return
    return withCluster(flags.target, async cluster => printStatus(cluster, flags), { readsOnce: flags.watch !== true })
  })
}

/**
 * Prints the election, if this host knows no cluster and has waited for one.
 * @returns false if there is none to print
 * @throws LockkeeperError after printing it once, because there is no quorum
 */
async function printElection ({ target, json, watch: isWatching }: StatusFlags): Promise<boolean> {
  if ((target.node ?? target.reservedDir ?? target.explicitAccess) !== undefined) return false
  if (await readReport(target.dataDir) === undefined) return false
  const stop = new AbortController()
  const render = async (): Promise<string> => {
    const report = await readReport(target.dataDir)
    if (report === undefined) stop.abort()
    const election = report && toElectionStatus(report, Date.now())
    const status = { members: [], stale: true, quorumState: 'unknown', election }
    return formatOutput(status, json === true, ({ election: sanitized }) => {
      return sanitized === undefined ? ELECTION_ENDED : formatElection(sanitized)
    }, isWatching === true ? 0 : 2)
  }
  if (isWatching === true) return watch(render, stop).then(() => true)
  process.stdout.write(`${await render()}\n`)
  throw new LockkeeperError('this host is not a member of a cluster yet')
}

async function printStatus (cluster: Cluster, flags: StatusFlags): Promise<void> {
  const { views, policy, server, node } = cluster
  const platform = node?.memberDir === undefined ? undefined : choosePlatform(node.memberDir)
  const isJson = flags.json === true
  // A frozen server must not freeze the watch, which repeats the check anyway.
  const urlTimeoutMs = flags.watch === true ? CONNECT_TIMEOUT_MS : API_TIMEOUT_MS
  const recentChecks = createMemo<Promise<Finding[][]>>(CHECK_INTERVAL_MS)
  const render = async (view: ClusterView | undefined): Promise<string> => {
    if (view === undefined) {
      const diagnosis = await diagnoseOutage(cluster, platform)
      const outage = server?.k0s === undefined ? diagnosis : await diagnoseK0s() ?? addK0sHint(diagnosis)
      const report = { members: [], stale: true, quorumState: 'unknown', outage }
      return formatOutput(report, isJson, () => formatFindings([outage]), 0)
    }
    const protection = await readProtection(server, view)
    const protectionReport = protection && reportProtection(protection, view)
    const admission = reportAdmission(view, policy(), protectionReport, platform?.orchestrator?.adviseOnAbsence)
    const checks = await recentChecks(async () => Promise.all([
      checkSharedUrl(cluster, view, urlTimeoutMs, CONNECT_TIMEOUT_MS), checkRecordedFlags(cluster, view)
    ]))
    const findings = [
      ...await diagnoseConflicts(cluster, view),
      ...checks.flat(),
      ...admission.findings,
      ...diagnoseMissingServer(view),
      ...await checkClientCertificates(cluster.deps.store, view)
    ]
    const report: StatusReport = { ...reportMembers(view), admission: { ...admission, findings } }
    return formatOutput(report, isJson, formatStatus, flags.watch === true ? 0 : 2)
  }
  if (flags.watch === true) return watch(async () => render(await readConfirmedView(views)))
  const view = await readView(cluster)
  process.stdout.write(`${await render(view)}\n`)
  if (view === undefined) throw new LockkeeperError('cannot determine the cluster status')
  if (view.stale) throw new LockkeeperError(explainStaleView(view).detail)
}

/**
 * Prints a link to the status page. The token goes in the URL fragment, which browsers never send in requests. If no
 * token can be created, the link has none: the page then still shows whether etcd has quorum or an alarm.
 */
async function printPageLink (flags: StatusFlags): Promise<void> {
  await withTokens(flags, async ({ tokens, node }) => {
    // A browser trusts public CAs too, so a URL from etcd would let any etcd client collect the token.
    const url = flags.externalUrl ?? node?.overrides['external-url'] ?? node?.configuredUrl
    if (url === undefined) {
      throw new LockkeeperError('cannot determine the server URL', { hint: 'Specify it with --external-url' })
    }
    const description = 'lockkeeper status --open'
    const created = await tokens.create({ role: 'viewer', ttlMs: PAGE_TOKEN_TTL_MS, description })
    process.stdout.write(`${sanitize(url)}/${created.ok ? `#${created.token}` : ''}\n`)
    if (node?.server !== undefined) await printCertificateHint({ ...node.server, url })
    if (created.ok) return
    throw new LockkeeperError(`cannot create a token, so the link does not sign you in: ${created.message}`,
      { cause: created.cause, hint: 'Run `lockkeeper status`, which needs no token and works without quorum' })
  })
}

/** Every node may have the CA's key, and could sign for any web site. So a browser must never trust that CA. */
async function printCertificateHint (server: ServerFile): Promise<void> {
  const probe = await probeApi(server)
  if (!probe.ok) process.stderr.write(`warning: cannot reach the server from this host: ${sanitize(probe.message)}\n`)
  // This host's server comes first, because a load balancer can lead to another certificate each time.
  const localProbe = await probeApi({ ...server, url: server.localUrl })
  const verified = [localProbe, probe].find(result => result.ok)
  const check = verified === undefined
    ? 'To get the fingerprint that the browser must show, run this command again once the server responds.'
    : 'Continue only if the browser shows this SHA-256 fingerprint for the certificate:\n' +
      `  ${new X509Certificate(verified.cert).fingerprint256}\n` +
      'If a load balancer leads to another server, run this command there for its fingerprint.'
  process.stderr.write(`A certificate warning is expected, because browsers do not know the cluster's CA.\n${check}\n`)
}

/** Prints the output of `render` whenever it changes, until interrupted. Redraws in place on a terminal. */
async function watch (render: () => Promise<string>, stop = new AbortController()): Promise<void> {
  onInterrupt(() => { stop.abort() }, { once: true })
  const redraw = process.stdout.isTTY ? createLogUpdate(process.stdout) : undefined
  const show = skipRepeats(redraw ?? (output => process.stdout.write(`${output}\n`)))
  await repeatEvery(WATCH_INTERVAL_MS, stop.signal, async () => { show(await render()) })
  redraw?.done()
}

function formatStatus ({ admission, ...membership }: StatusReport): string {
  const { lock, queue, findings, protection } = admission
  const lines = [formatFailureTolerance(membership), '', formatMemberTable(membership.members)]
  if (protection !== undefined) lines.push(formatProtection(protection))
  for (const { name, maintenance } of membership.members) {
    if (maintenance === undefined) continue
    const label = maintenance.restart ? `Turn: ${name} is restarting` : `In maintenance: ${name}`
    lines.push(`${label}, ${formatMaintenance(maintenance)}`)
  }
  if (lock !== null) {
    lines.push(`Joining: ${lock.node} (${lock.peerAddress})${lock.message === null ? '' : `; ${lock.message}`}`)
  }
  if (queue.length > 0) lines.push(`Queued: ${queue.map(({ node }) => node).join(', ')}`)
  for (const entry of admission.replacements) {
    lines.push(`Waiting: ${entry.node}, to replace member ${entry.memberId} ${formatReplacementTime(entry)}`)
  }
  return [...lines, `Admission: ${describeAdmission(admission)}`, '', formatFindings(findings)].join('\n')
}

function describeAdmission ({ blocker, replicas, findings }: AdmissionStatus): string {
  if (blocker !== null) return `blocked; ${blocker.detail}`
  if (replicas.length === 0) return 'closed; no server is connected'
  const areFlagsUnknown = findings.some(({ code }) => code === 'AccessFlagsUnknown')
  return areFlagsUnknown ? 'blocked; joiners cannot compare their flags with the members\'' : 'open'
}

function formatFindings (findings: readonly Finding[]): string {
  const groups = groupByRemediation(findings).map(group => {
    const messages = group.findings.map(({ code, message }) => `[${code}] ${message}`)
    return [...messages, `  ${formatHint(group.remediation, '  ')}`].join('\n')
  })
  return appendDocsCommands(groups.join('\n\n'))
}
