/** Predicts the outcome of a join request without acquiring the join lock or entering the queue. */
import { isStarted } from '../lib/etcd.ts'
import { unmapIPv4 } from '../lib/net.ts'
import { REASONS } from '../lib/reasons.ts'
import { PROBE_TIMEOUT_MS } from '../lib/timeouts.ts'
import { resolvesToAddress } from './address-aliases.ts'
import type { AdmissionContext } from './context.ts'
import { evaluateLatest } from './evaluate.ts'
import { identifyJoiner } from './host-proof.ts'
import { checkJoinerAddress } from './reachability.ts'
import { buildJoinStatus, describeOutage } from './responses.ts'
import type { DryRunResult, UnnamedClient } from './responses.ts'
import { findVacancyFor } from './rules/cleanup.ts'
import { respondsOnPeerPort } from './rules/observe.ts'
import { selectPlainUrls } from './rules/peer-url.ts'
import { displayName, voters } from './rules/quorum.ts'
import type { JoinRequest, Refusal, Wait } from './rules/types.ts'
import { decideJoin, isPersistentBlocker, persistentBlocker } from './rules/verdict.ts'

/** Returns the verdict that a request would get now, and the cluster details that the joiner's preflight needs. */
export async function dryRun (context: AdmissionContext, unresolved: JoinRequest): Promise<DryRunResult> {
  const { deps, views, policy } = context
  const request = await identifyJoiner(deps, unresolved, await views.recent())
  const evaluation = await evaluateLatest(views, view => {
    return decideJoin(view, request, { policy: policy(), mustYield: false })
  })
  const { view, verdict: ruleVerdict } = evaluation ?? { view: undefined, verdict: describeOutage(views) }
  // Lost quorum takes precedence over an unreachable address, because a waiting pod must react to it.
  const mayAddMember = view?.stale === false && ruleVerdict.kind !== 'refuse' && ruleVerdict.kind !== 'resume'
  const [reachability, settings] = await Promise.all([
    mayAddMember ? checkJoinerAddress(deps, request, view) : undefined,
    deps.prober.readSettings(PROBE_TIMEOUT_MS)
  ])
  const verdict = reachability === undefined || reachability.kind === 'passed' ? ruleVerdict : reachability
  // If no peer port responds to this server, members are ready by their Status alone. The joiner must still reach them.
  const reachableMembers = (view?.members ?? []).filter(isStarted).filter(member => {
    return respondsOnPeerPort(member) || (member.ready && member.status !== undefined)
  })
  return {
    verdict,
    isAuthoritative: view?.stale === false,
    retryAfterSeconds: verdict.kind === 'wait' ? REASONS[verdict.reason].retryAfter : 0,
    joinStatus: buildJoinStatus(view, undefined),
    peerUrls: selectPlainUrls(reachableMembers.map(({ peerUrls }) => peerUrls)),
    etcd: {
      versions: [...new Set(reachableMembers.flatMap(({ version }) => version ?? []))],
      dbSize: Math.max(0, ...reachableMembers.map(({ status }) => status?.dbSizeBytes ?? 0)),
      ...settings
    }
  }
}

/**
 * Returns the persistent blocker, if any, for a client that is identified only by its IP address. The node of a dead
 * member can rejoin in situations that block new nodes, such as a full cluster, so a client at that member's address is
 * evaluated as that node.
 */
export async function findPersistentBlocker (
  { deps, views, policy }: AdmissionContext, { address, ...evidence }: UnnamedClient
): Promise<Wait | Refusal | undefined> {
  const view = await views.recent()
  if (view === undefined) return describeOutage(views)
  const blocker = persistentBlocker(view, policy())
  // Even if new nodes can join, a reinstalled voter may have to wait for --replace-after.
  const candidates = blocker === undefined ? voters(view) : view.members
  let ownBlocker: Wait | Refusal | undefined
  for (const member of candidates.filter(({ alive }) => !alive)) {
    const [peerUrl = ''] = member.normalizedPeerUrls
    if (!await resolvesToAddress(peerUrl, address, deps.resolveHost)) continue
    const request = { ...evidence, node: displayName(view, member), peerUrl, peerAddress: peerUrl }
    const verdict = decideJoin(view, await identifyJoiner(deps, request, view), { policy: policy(), mustYield: false })
    if (!isPersistentBlocker(verdict)) return undefined
    ownBlocker = verdict
  }
  // Cleanup may be waiting for a join request, which k0s sends only after it has received the CA.
  const applicable = ownBlocker ?? blocker
  if (applicable?.kind === 'wait' && findVacancyFor(view, applicable) !== undefined) return undefined
  if (ownBlocker !== undefined) return ownBlocker
  if (blocker?.reason !== 'MemberDown') return blocker
  const hint = `The request came from ${unmapIPv4(address)}, which matches no unavailable member. If the joiner is ` +
    'a reinstalled voter behind a load balancer or NAT, remove its old member with `lockkeeper member remove ID`'
  return { ...blocker, detail: `${blocker.detail}. ${hint}` }
}
