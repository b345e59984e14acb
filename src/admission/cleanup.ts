/**
 * The reconciler's loop for dead voters. `selectDeadVoter` decides, and this module applies the decision.
 *
 * Every server replica keeps its own countdowns, and the first one to acquire the join lock removes the voter.
 */
import { formatDuration } from '../lib/duration.ts'
import { hexId, isOutcomeUnknown, primaryPeerUrl } from '../lib/etcd.ts'
import type { MemberId } from '../lib/etcd.ts'
import type { AdmissionContext, RequestContext } from './context.ts'
import { checkJoinerAddress } from './reachability.ts'
import { tryLockForRemoval } from './removal.ts'
import {
  advanceCountdowns, explainCleanup, findVacancies, findVacancyFor, needsSuccessor, selectDeadVoter
} from './rules/cleanup.ts'
import type { Countdowns } from './rules/cleanup.ts'
import { PROBE_TTL_MS } from './rules/observe.ts'
import { deadVoters } from './rules/quorum.ts'
import { probeTtlMs } from './rules/timing.ts'
import type { ClusterView, LeaderTraffic, ObservedMember, Refusal, Wait } from './rules/types.ts'
import { createCleanupPublisher } from './state/cleanup.ts'
import type { CleanupPublisher } from './state/cleanup.ts'
import type { JoinLock } from './state/join-lock.ts'
import { recordSuccessor } from './state/joiner-reports.ts'
import { recordRemoval, updateRecord } from './state/records.ts'

/** Limits the requests for the leader's metrics, because the view is refreshed many times per second during a join. */
const MIN_STEP_INTERVAL_MS = 500
/**
 * How old the sample of the leader's traffic may be at a removal, in probe lifetimes: one for the sample, and two for
 * refreshes that wait for the dead voter's probe to time out.
 */
const MAX_EVIDENCE_AGE = 3

interface CleanupState extends AdmissionContext {
  readonly publish: CleanupPublisher
  countdowns: Countdowns
  /** The blocker that was last logged for each dead voter. */
  readonly warnings: Map<MemberId, string>
  /** A voter for which MemberRemove succeeded or may have succeeded, and whose removal is not yet logged. */
  removed: { readonly voter: ObservedMember, readonly message: string } | undefined
}

/** Starts the loop, which makes no calls unless cleanup is enabled and a voter is down. */
export function startCleanup (context: AdmissionContext): { readonly close: () => Promise<void> } {
  const { deps, views, replicaId } = context
  const publish = createCleanupPublisher(deps, replicaId)
  const state: CleanupState = { ...context, publish, countdowns: new Map(), warnings: new Map(), removed: undefined }
  let isClosed = false
  let lastStepMs = -Infinity
  let running: Promise<void> | undefined
  views.onRefresh(() => {
    if (isClosed || running !== undefined || deps.clock.now() - lastStepMs < MIN_STEP_INTERVAL_MS) return
    lastStepMs = deps.clock.now()
    running = step(state).finally(() => { running = undefined })
  })
  return {
    async close () {
      isClosed = true
      await running
      await publish([])
    }
  }
}

async function step (state: CleanupState): Promise<void> {
  const { deps: { clock }, views, policy } = state
  const view = views.latest()
  if (view === undefined) return state.publish([])
  await settleRemovals(state, view)
  if (policy().deadMemberTimeoutMs === 0 || deadVoters(view).length === 0) {
    state.countdowns = new Map()
    state.warnings.clear()
    return state.publish([])
  }
  const sampledAtMs = clock.now()
  state.countdowns = advanceCountdowns(state.countdowns, view, await sampleLeader(state, view), sampledAtMs)
  const voter = selectDeadVoter(view, state.countdowns, sampledAtMs, policy())
  if (voter !== undefined) return tryRemove(state, view, voter)
  logBlockers(state, view)
  if (view.stale) return
  // A countdown that is still at zero may belong to a voter that the leader can reach.
  const running = [...state.countdowns].filter(([, { deadForMs }]) => deadForMs > 0)
  await state.publish(running.map(([memberId, { deadForMs }]) => ({
    memberId,
    remainingMs: Math.max(0, Math.ceil(policy().deadMemberTimeoutMs - deadForMs)),
    needsSuccessor: needsSuccessor(view, policy())
  })))
}

function logBlockers ({ deps, policy, warnings }: CleanupState, view: ClusterView): void {
  // The lock holder may be removing the voter.
  if (view.lock !== undefined) return
  for (const voter of deadVoters(view).filter(member => member.unreachableForMs >= policy().deadMemberTimeoutMs)) {
    const isVacancy = findVacancies(view).includes(voter.id)
    const detail = explainCleanup(view, voter) ??
      (isVacancy ? 'the removal would go below --min-voters, and no joiner is waiting' : undefined)
    if (detail === undefined || detail === warnings.get(voter.id)) continue
    warnings.set(voter.id, detail)
    const fields = { event: 'cleanup-blocked', node: voter.name, member: hexId(voter.id), detail }
    deps.logger.warn(fields, 'cannot remove dead voter yet')
  }
}

async function sampleLeader ({ deps }: AdmissionContext, view: ClusterView): Promise<LeaderTraffic | undefined> {
  const leader = view.members.find(({ id }) => id === view.leader)
  return leader && deps.prober.readLeaderTraffic(leader, probeTtlMs(view.probeTimeoutMs))
}

/** Makes one attempt to remove a voter. The next step repeats it if necessary. */
async function tryRemove (state: CleanupState, view: ClusterView, voter: ObservedMember): Promise<void> {
  const acquired = await tryLockForRemoval(state, voter)
  const lock = acquired.ok ? acquired.value : undefined
  if (lock === undefined) return
  try {
    await removeLocked(state, view, voter, lock)
  } finally {
    await lock.release()
  }
}

async function removeLocked (
  state: CleanupState, cached: ClusterView, voter: ObservedMember, lock: JoinLock
): Promise<void> {
  const { deps, views, policy } = state
  const { clock, logger, membership } = deps
  // Write the history first, so that it survives a crash after MemberRemove. This write also stands in for a proof of
  // progress: if the leader has not heard from the voter by the sample below, the others have committed it alone.
  const message = `unreachable from the server and the leader for ${formatDuration(policy().deadMemberTimeoutMs)}`
  const recorded = await recordRemoval(deps, voter, { message }, lock.guard)
  if (!recorded.ok) return

  // The decision predates the lock. Read the view last, because its quorum check expires first.
  const sampledAtMs = clock.now()
  const traffic = await sampleLeader(state, cached)
  const view = await views.refresh()
  const isExpired = clock.now() - sampledAtMs > MAX_EVIDENCE_AGE * probeTtlMs(cached.probeTimeoutMs)
  if (view === undefined || isExpired || !lock.isActive()) return
  state.countdowns = advanceCountdowns(state.countdowns, view, traffic, sampledAtMs)
  if (selectDeadVoter(view, state.countdowns, sampledAtMs, policy(), lock.revision)?.id !== voter.id) return

  const result = await lock.changeMembership(async options => membership.remove(voter.id, options), PROBE_TTL_MS)
  if (result.ok || isOutcomeUnknown(result.failure)) state.removed = { voter, message }
  if (result.ok) {
    logRemoval(state)
    return
  }
  const fields = { event: 'cleanup-failed', node: voter.name, member: hexId(voter.id), detail: result.failure.message }
  logger.warn(fields, 'cannot remove dead voter; checking again')
}

/** Logs a removal whose response was lost, and withdraws the record of one that did not happen. */
async function settleRemovals (state: CleanupState, view: ClusterView): Promise<void> {
  if (view.stale) return
  const voter = view.members.find(({ id }) => id === state.removed?.voter.id)
  if (voter === undefined) logRemoval(state)
  if (view.lock !== undefined) return
  if (voter?.alive === true) state.removed = undefined
  const recovered = view.members.find(({ id, alive }) => alive && view.records.get(id)?.removedAt !== undefined)
  if (recovered === undefined) return
  await updateRecord(state.deps, recovered.id, record => {
    return record && { ...record, removedAt: undefined, removedBy: undefined, message: undefined }
  })
}

function logRemoval (state: CleanupState): void {
  if (state.removed === undefined) return
  const { voter, message } = state.removed
  state.removed = undefined
  const fields = { node: voter.name, peerUrl: primaryPeerUrl(voter), member: voter.id, message }
  state.deps.logger.step('pruned', fields)
  state.deps.onMembershipChange?.({ kind: 'removed', ...fields, tokenId: undefined })
}

/**
 * Lets cleanup go below --min-voters for a joiner that a dead voter blocks, provided that the joiner passes the checks
 * that precede MemberAdd. The removal must come first, because etcd rejects MemberAdd with one of three voters down.
 * @returns the check that the joiner failed, if any
 */
export async function offerSuccessor (
  { deps }: AdmissionContext, joiner: RequestContext, view: ClusterView, wait: Wait
): Promise<Wait | Refusal | undefined> {
  const vacancy = findVacancyFor(view, wait)
  if (vacancy === undefined || view.successors.includes(vacancy)) return undefined
  const result = await joiner.confirmToken?.() ?? await checkJoinerAddress(deps, joiner.request, view)
  if (result.kind !== 'passed') return result
  if (!joiner.isDone()) await recordSuccessor(deps, vacancy, joiner.request.node)
  return undefined
}
