/**
 * Promotes a learner only on fresh evidence that it can vote.
 *
 * etcd considers a learner in sync once it has acknowledged 90% of the leader's log. That remains true after the
 * learner dies, is partitioned from the voters, or restarts on a wiped disk. Promoting such a learner in a one-voter
 * cluster loses quorum, and removing the member requires quorum.
 *
 * We therefore commit a marker to the Raft log, confirm that the learner has applied it, and send MemberPromote before
 * that confirmation expires. This narrows the race but cannot close it: the learner can still die after its last probe.
 */
import type { EtcdFailure, MemberId } from '../lib/etcd.ts'
import type { AdmissionContext } from './context.ts'
import { canReachPeerPorts, isReady } from './rules/observe.ts'
import { promotionBlocker, voters } from './rules/quorum.ts'
import { probeTtlMs } from './rules/timing.ts'
import type { ClusterView, ObservedMember, Probe } from './rules/types.ts'
import type { JoinLock } from './state/join-lock.ts'

/** Attempts within this window share one marker, which gives the learner time to apply it and limits writes to etcd. */
const MARKER_TTL_MS = 2_000

/** A recent Raft log entry. A learner that has applied it must have been in contact with the leader since the write. */
interface Marker {
  readonly createdAtMs: number
  /** The voters' highest applied index just after the write. */
  readonly index: bigint
  /** A lease whose grant serves as the marker if the learner's Status is unavailable, as it is under k0s. */
  readonly leaseId: string | undefined
}

/** The state that carries over between attempts to promote one learner. */
export interface PromotionState {
  readonly lock: JoinLock
  marker?: Marker | undefined
  /** The cause of the last failed attempt. Other replicas cannot derive it, so it is published in the join lock. */
  blocker?: string | undefined
}

/**
 * Makes one attempt to promote the learner.
 * @returns a description of the blocker, or undefined if the caller should refresh the view and continue immediately.
 * Undefined does not imply success: only the member list shows whether the learner was promoted.
 */
export async function tryPromote (
  { deps }: AdmissionContext, state: PromotionState, view: ClusterView, learner: ObservedMember
): Promise<string | undefined> {
  const { clock, membership, prober, store } = deps
  const { lock } = state
  const reusedMarker = isFresh(state.marker, clock.now()) ? state.marker : undefined
  let leaseId = reusedMarker?.leaseId
  if (reusedMarker === undefined) {
    const markerOp = lock.progressOp(learner.id, state.blocker)
    const [written, granted] = await Promise.all([
      store.txn({ compare: [lock.guard], success: [markerOp] }, lock.callOptions()),
      learner.status === undefined ? store.leaseGrant(MARKER_TTL_MS, lock.callOptions()) : undefined
    ])
    if (!written.ok) return `cannot write to etcd: ${written.failure.message}`
    if (!written.value.succeeded) return 'the server lost the join lock'
    if (granted?.ok === false) return `cannot create an etcd lease: ${granted.failure.message}`
    leaseId = granted?.value
  }

  const probedAtMs = clock.now()
  // A voter that is down counts against the promotion either way, so do not wait for it.
  const members = view.members.filter(({ alive }) => alive)
  const [probes, hasLease] = await Promise.all([
    prober.probe({ ...view, members }, view.probeTimeoutMs),
    leaseId !== undefined && prober.hasLease(learner, leaseId, view.probeTimeoutMs)
  ])
  state.marker = reusedMarker ?? { createdAtMs: probedAtMs, index: highestAppliedIndex(view, probes), leaseId }
  const probedView = applyProbes(view, probes)
  const probedLearner = probedView.members.find(({ id }) => id === learner.id) ?? learner
  const blocker = promotionBlocker(probedView, probedLearner) ?? unverifiedDataBlocker(probedLearner)
  if (blocker !== undefined) return blocker

  const { status } = probedLearner
  const hasAppliedMarker = status === undefined ? hasLease : status.raftAppliedIndex >= state.marker.index
  if (!hasAppliedMarker) {
    // The first probe races with the replication of a new marker, so one miss does not indicate a partition.
    if (reusedMarker === undefined) return undefined
    return 'the learner is not receiving log entries; check the network between the learner and the voters'
  }

  // If this process was suspended after sending the probes, the learner may have died in the meantime.
  const probeValidForMs = probedAtMs + probeTtlMs(view.probeTimeoutMs) - clock.now()
  if (probeValidForMs <= 0) return 'the health check expired before promotion; check the server\'s load and latency'
  if (!lock.isActive()) return undefined
  const leader = view.members.find(({ id }) => id === view.leader)
  // The timeout stops the client from sending the call late, after it reconnects or fails over to another endpoint.
  const promoted = await membership.promote(learner.id, leader, lock.callOptions(probeValidForMs))
  return promoted.ok || promoted.failure.kind === 'not-learner' ? undefined : explainPromoteFailure(promoted.failure)
}

function isFresh (marker: Marker | undefined, nowMs: number): boolean {
  return marker !== undefined && nowMs - marker.createdAtMs <= MARKER_TTL_MS
}

/** Returns an upper bound on the marker's index. The voter that acknowledged the write has already applied it. */
function highestAppliedIndex (view: ClusterView, probes: ReadonlyMap<MemberId, Probe>): bigint {
  const indexes = voters(view).map(({ id }) => probes.get(id)?.status?.raftAppliedIndex ?? 0n)
  return indexes.reduce((highest, index) => index > highest ? index : highest, 0n)
}

/** Recomputes readiness from `probes` alone. In the cached view, a member stays ready for a second after it dies. */
function applyProbes (view: ClusterView, probes: ReadonlyMap<MemberId, Probe>): ClusterView {
  const canReachPeers = canReachPeerPorts(view.members, probes)
  const members = view.members.map((member): ObservedMember => {
    const probe = probes.get(member.id)
    const canVote = probe !== undefined && isReady(probe, canReachPeers)
    return { ...member, ...probe, ready: canVote && member.health !== 'stalled' }
  })
  return { ...view, members }
}

/** Requires evidence that the learner has the cluster's data. A wiped learner also responds, until it panics. */
function unverifiedDataBlocker ({ status, peer }: ObservedMember): string | undefined {
  if (status !== undefined || peer === 'member') return undefined
  return 'the learner\'s peer port rejects this server; start the server with --etcd-peer-cert and --etcd-peer-key'
}

function explainPromoteFailure ({ kind, message }: EtcdFailure): string {
  switch (kind) {
    case 'not-in-sync':
      return 'the learner is still catching up with the leader'
    case 'not-enough-started':
      // `promotionBlocker` has verified that enough members are started, which leaves this etcd bug as the cause.
      return 'etcd 3.4.0 to 3.4.3 cannot promote a second member (etcd #11633); upgrade etcd'
    default:
      return `cannot promote the learner: ${message}`
  }
}
