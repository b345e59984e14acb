/**
 * Has members prove that they apply new writes, before a step that needs them for its quorum. rules/proof.ts decides,
 * and this module writes the markers and sends the probes.
 */
import { fail, isOutcomeUnknown, ok } from '../lib/etcd.ts'
import type { Compare, EtcdResult, FailureKind, MemberId, Op } from '../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../lib/timeouts.ts'
import { failureToWait } from './failures.ts'
import type { AdmissionDeps } from './ports.ts'
import { canReachPeerPorts, isReady } from './rules/observe.ts'
import {
  createTarget, isCurrent, isExemptFromProof, MARKER_LIFETIME_MS, maxProofAgeMs, needsLease, updateTarget
} from './rules/proof.ts'
import type { Marker, ProofTarget } from './rules/proof.ts'
import { canRemoveSafely, readyVoters } from './rules/quorum.ts'
import { checkRemainingQuorum } from './rules/removal.ts'
import { probeTtlMs } from './rules/timing.ts'
import type { ClusterView, ObservedMember, Wait } from './rules/types.ts'

/** Only the revision of this key matters. */
export const MARKER_KEY = 'marker'
/** Outlasts the marker, because a member that has dropped an expired lease would appear to be behind. */
const MARKER_LEASE_TTL_MS = 2 * MARKER_LIFETIME_MS
/** How long to wait for a proof without an operator's timeout. Allows for a second marker. */
export const PROOF_TIMEOUT_MS = MARKER_LIFETIME_MS + 2_000
const POLL_INTERVAL_MS = 50
/** etcd takes no marker until an operator has repaired these, and the repair may need a restart. */
const LASTING_FAILURES: readonly FailureKind[] = ['no-space', 'corrupt', 'auth']

/** The markers of one step. Keep it between attempts, so that a slow member has time to reach the same marker. */
export type ProofState = Map<MemberId, ProofTarget>

interface ProofRequest {
  readonly view: ClusterView
  /** The members that the step can count on. They must be ready in `view`. */
  readonly members: readonly ObservedMember[]
  /** The lock under which the step runs. Only a pod's stop has none, because Kubernetes orders those. */
  readonly lock: { readonly guard: Compare } | undefined
  /** Operations to write together with each marker. */
  readonly extraOps?: readonly Op[]
}

export interface Proof {
  /** The requested view with new probes. Of the requested members, only those that gave the proof are ready. */
  readonly view: ClusterView
  /** When the probes expire, on this process's monotonic clock. */
  readonly expiresAtMs: number
}

export interface ProvenRemoval extends Pick<Proof, 'view'> {
  readonly kind: 'proven'
  /** The timeout for MemberRemove. It stops the client from sending the call late, as after a failover. */
  readonly validForMs: number
}

/**
 * Writes a marker for the members that have no current one, and probes all of them once. Act on the result at once.
 * @returns a failure if etcd did not confirm the write. A marker whose response is lost is never used.
 */
export async function attemptProof (
  deps: AdmissionDeps, state: ProofState, request: ProofRequest
): Promise<EtcdResult<Proof>> {
  const { view, members } = request
  const unmarked = members.filter(({ id }) => {
    const target = state.get(id)
    return target === undefined || !isCurrent(target, deps.clock.now(), view.probeTimeoutMs)
  })
  if (unmarked.length > 0) {
    const written = await writeMarkers(deps, state, { ...request, members: unmarked })
    if (!written.ok) return written
  }
  return ok(await probeMarkers(deps, state, request))
}

async function writeMarkers (
  { clock, store }: AdmissionDeps, state: ProofState, { view, members, lock, extraOps = [] }: ProofRequest
): Promise<EtcdResult<void>> {
  const put: Op = { op: 'put', key: MARKER_KEY, value: '' }
  const options = { timeoutMs: Math.max(COMMAND_TIMEOUT_MS, maxProofAgeMs(view.probeTimeoutMs)) }
  async function grantIfNeeded (revision?: bigint): Promise<EtcdResult<string> | undefined> {
    const isNeeded = members.some(member => needsLease(member, state.get(member.id), revision))
    return isNeeded ? store.leaseGrant(MARKER_LEASE_TTL_MS, options) : undefined
  }
  const writtenAtMs = clock.now()
  const [written, grantedEarly] = await Promise.all([
    store.txn({ compare: lock === undefined ? [] : [lock.guard], success: [put, ...extraOps] }, options),
    grantIfNeeded()
  ])
  if (!written.ok) return written
  if (!written.value.succeeded) return fail('lease-not-found', 'the lock was lost')
  const { revision } = written.value
  const granted = grantedEarly ?? await grantIfNeeded(revision)
  if (granted?.ok === false) return granted

  const write = { writtenAtMs, writeMs: clock.now() - writtenAtMs }
  for (const member of members) {
    const previous = state.get(member.id)
    const marker: Marker = granted !== undefined && needsLease(member, previous, revision)
      ? { kind: 'lease', leaseId: granted.value }
      : { kind: 'revision', revision }
    state.set(member.id, createTarget(marker, write, previous))
  }
  return ok(undefined)
}

async function probeMarkers (
  { clock, prober }: AdmissionDeps, state: ProofState, { view, members }: ProofRequest
): Promise<Proof> {
  const { clusterId, probeTimeoutMs } = view
  async function queryLease (member: ObservedMember): Promise<boolean | undefined> {
    const marker = state.get(member.id)?.marker
    return marker?.kind === 'lease' ? prober.hasLease(member, marker.leaseId, probeTimeoutMs) : undefined
  }
  const sentAtMs = clock.now()
  const [probes, leases] = await Promise.all([
    prober.probe({ clusterId, members }, probeTimeoutMs),
    Promise.all(members.map(queryLease))
  ])
  // If this process was suspended after it sent the probes, a member may have failed in the meantime.
  const nowMs = clock.now()
  const expiresAtMs = sentAtMs + probeTtlMs(probeTimeoutMs)
  const canReachPeers = canReachPeerPorts(members, probes)

  const probed = members.map((member, index): ObservedMember => {
    const probe = probes.get(member.id)
    const previous = state.get(member.id)
    if (probe === undefined || previous === undefined) return { ...member, ready: false }
    const target = updateTarget(previous, { status: probe.status, hasLease: leases[index], sentAtMs })
    state.set(member.id, target)
    if (!isReady(probe, canReachPeers)) return { ...member, ...probe, ready: false }

    const hasProgressed = target.progress === 'applied' && isCurrent(target, nowMs, probeTimeoutMs)
    const isExempt = isExemptFromProof(member) && isExemptFromProof({ ...member, ...probe })
    const isProven = nowMs < expiresAtMs && (hasProgressed || isExempt)
    return { ...member, ...probe, ready: isProven, lacksProof: !isProven }
  })
  const updated = view.members.map(member => probed.find(({ id }) => id === member.id) ?? member)
  return { view: { ...view, members: updated }, expiresAtMs }
}

/** Makes the next attempt write new markers. */
function expireTargets (state: ProofState): void {
  for (const [id, target] of state) state.set(id, { ...target, lackedAtMs: -Infinity })
}

/** Repeats {@link attemptProof} until its view is sufficient or the time is up, and returns the last result. */
async function awaitProof (
  deps: AdmissionDeps, state: ProofState, request: ProofRequest,
  isSufficient: (view: ClusterView) => boolean, timeoutMs: number
): Promise<EtcdResult<Proof>> {
  const { clock } = deps
  const deadlineMs = clock.now() + timeoutMs
  for (;;) {
    const result = await attemptProof(deps, state, request)
    const isFinal = result.ok ? isSufficient(result.value.view) : !isOutcomeUnknown(result.failure)
    if (isFinal) return result
    await clock.sleep(POLL_INTERVAL_MS)
    if (clock.now() >= deadlineMs) return result
  }
}

/**
 * Has a quorum of the voters that remain after a removal give the proof. Waits only for as long as `view` is fresh,
 * so the caller must retry with a new view and the same state.
 * @returns the proof, or a wait that names the voters without one
 */
export async function proveRemoval (
  deps: AdmissionDeps, state: ProofState, { view, lock }: Pick<ProofRequest, 'view' | 'lock'>, leaving: ObservedMember
): Promise<ProvenRemoval | Wait> {
  const members = readyVoters(view).filter(({ id }) => id !== leaving.id)
  const isSufficient = (proven: ClusterView): boolean => canRemoveSafely(proven, leaving)
  const proof = await awaitProof(deps, state, { view, members, lock }, isSufficient, probeTtlMs(view.probeTimeoutMs))
  if (!proof.ok) return failureToWait(proof.failure)
  const blocker = checkRemainingQuorum(proof.value.view, leaving)
  if (blocker !== undefined) return blocker
  // If etcd rejects the removal, the next attempt needs a proof of its own.
  expireTargets(state)
  return { kind: 'proven', view: proof.value.view, validForMs: proof.value.expiresAtMs - deps.clock.now() }
}

/**
 * Has the ready voters give the proof before one of them is restarted or defragmented.
 *
 * They give it twice. etcd applies a batch of committed entries while it syncs them (etcdserver/raft.go, 3.4 to 3.6),
 * so a member can apply the first write after its disk has hung. A membership change follows other writes, but a stop
 * may not.
 *
 * @param isSufficient ends the wait for the other voters. By default, all are awaited.
 * @returns a view in which only the voters with a proof are ready, or `view` itself if etcd takes no marker
 */
export async function proveBeforeStop (
  deps: AdmissionDeps, { view, lock }: Pick<ProofRequest, 'view' | 'lock'>,
  isSufficient: (view: ClusterView) => boolean = () => false
): Promise<EtcdResult<ClusterView>> {
  const members = readyVoters(view)
  const isDone = (proven: ClusterView): boolean => readyVoters(proven).length === members.length || isSufficient(proven)
  const state: ProofState = new Map()
  const prove = async (): Promise<EtcdResult<Proof>> =>
    awaitProof(deps, state, { view, members, lock }, isDone, PROOF_TIMEOUT_MS)

  const first = await prove()
  expireTargets(state)
  const proof = first.ok && isDone(first.value.view) ? await prove() : first
  if (proof.ok) return ok(proof.value.view)
  return LASTING_FAILURES.includes(proof.failure.kind) ? ok(view) : proof
}
