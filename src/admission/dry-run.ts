/** Predicts the outcome of a join request without acquiring the join lock or entering the queue. */
import { resolvePeerUrl, resolvesToAddress } from './address-aliases.ts'
import type { AdmissionContext } from './context.ts'
import { evaluateLatest } from './evaluate.ts'
import { checkJoinerAddress } from './reachability.ts'
import { buildJoinStatus, describeOutage } from './responses.ts'
import type { DryRunResult } from './responses.ts'
import { retryAfterSeconds } from './rules/estimate.ts'
import { displayName } from './rules/quorum.ts'
import type { JoinRequest, Refusal, Wait } from './rules/types.ts'
import { decideJoin, isPersistentBlocker, persistentBlocker } from './rules/verdict.ts'

const SETTINGS_TIMEOUT_MS = 1_000

/** Returns the verdict that a request would get now, and the cluster details that the joiner's preflight needs. */
export async function dryRun (context: AdmissionContext, unresolved: JoinRequest): Promise<DryRunResult> {
  const { deps, views, policy } = context
  const request = await resolvePeerUrl(unresolved, await views.recent(), deps.resolveHost)
  const evaluation = await evaluateLatest(views, view => decideJoin(view, request, { policy, mustYield: false }))
  const { view, verdict: ruleVerdict } = evaluation ?? { view: undefined, verdict: describeOutage(views) }
  const mayAddMember = view !== undefined && ruleVerdict.kind !== 'refuse' && ruleVerdict.kind !== 'resume'
  const [reachability, settings] = await Promise.all([
    mayAddMember ? checkJoinerAddress(deps, request, view) : undefined,
    deps.prober.readSettings(SETTINGS_TIMEOUT_MS)
  ])
  const verdict = reachability === undefined || reachability.kind === 'passed' ? ruleVerdict : reachability
  const reachableMembers = view?.members.filter(({ peer }) => peer !== 'unreachable') ?? []
  return {
    verdict,
    isAuthoritative: view?.stale === false,
    retryAfterSeconds: verdict.kind === 'wait' ? retryAfterSeconds(verdict.reason, view, undefined) : 0,
    joinStatus: buildJoinStatus(view, undefined),
    peerUrls: reachableMembers.map(({ peerUrls }) => peerUrls),
    etcd: {
      versions: [...new Set(reachableMembers.flatMap(({ version }) => version ?? []))],
      databaseBytes: Math.max(0, ...reachableMembers.map(({ status }) => status?.dbSizeBytes ?? 0)),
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
  { deps, views, policy }: AdmissionContext, remoteAddress: string
): Promise<Wait | Refusal | undefined> {
  const view = await views.recent()
  if (view === undefined) return describeOutage(views)
  const blocker = persistentBlocker(view, policy)
  if (blocker === undefined) return undefined
  for (const member of view.members.filter(({ alive }) => !alive)) {
    const [peerUrl = ''] = member.normalizedPeerUrls
    if (!await resolvesToAddress(peerUrl, remoteAddress, deps.resolveHost)) continue
    const request = { node: displayName(view, member), peerUrl, peerAddress: peerUrl }
    if (!isPersistentBlocker(decideJoin(view, request, { policy, mustYield: false }))) return undefined
  }
  return blocker
}
