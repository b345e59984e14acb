/**
 * Checks the protocol's invariants (see docs/protocol.md) against the true state of the simulated cluster. Servers see
 * that state with a delay, so the checks tolerate failures that a server could not have detected yet.
 */
import type { IRequestOp, ITxnRequest } from 'etcd3'
import type { JoinResult } from '../../../src/admission/responses.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import type {
  JoinRecord, LockValue, Maintenance, QueueEntry, RefusalReason
} from '../../../src/admission/rules/types.ts'
import { LOCK_KEY } from '../../../src/admission/state/join-lock.ts'
import { PAUSE_KEY } from '../../../src/admission/state/pause.ts'
import { QUEUE_PREFIX } from '../../../src/admission/state/queue.ts'
import { RECORDS_PREFIX } from '../../../src/admission/state/records.ts'
import type { UnaryCalls } from '../../../src/etcd/client/endpoint.ts'
import { KEY_PREFIX } from '../../../src/etcd/client/txn-codec.ts'
import { hexId, isPending, isStarted } from '../../../src/lib/etcd.ts'
import type { Member, MemberId } from '../../../src/lib/etcd.ts'
import type { Environment } from './endpoint.ts'
import { parseTimestamp } from './engine.ts'
import type { Simulation } from './engine.ts'
import { filterVoters, quorum } from './etcd.ts'
import type { EtcdCluster, EtcdNode, MembershipChange } from './etcd.ts'
import type { SimulatedJoiner } from './joiner.ts'
import type { Network } from './network.ts'
import { countResponse } from './rule-counts.ts'
import type { SimulatedServer } from './server.ts'
import { TURN_KEY, TurnChecker } from './turn-checker.ts'

export type Invariant =
  /** At most one member is pending. */
  | 'single-pending-member'
  /** No promotion or removal breaks quorum, and no promotion lowers the failure tolerance. */
  | 'quorum-preserved'
  /** Each joiner has at most one membership, and each membership belongs to one joiner. */
  | 'unique-membership'
  /** A voter is removed only at the request of its node or an operator, or by dead-member cleanup. */
  | 'authorized-removal'
  /** Cleanup removes only a voter that was observed to be dead, and respects a pause and --min-voters. */
  | 'justified-cleanup'
  /** Once the faults stop, every joiner that is able to start becomes a voter, and surplus dead voters are removed. */
  | 'liveness'
  /** A learner that is making progress is never evicted, and one with a defect only after the applicable timeout. */
  | 'no-premature-eviction'
  /** Joiners are admitted in queue order. */
  | 'fifo-order'
  /**
   * A learner is promoted only if it is alive, reachable and in sync, and if enough voters to form a quorum of the
   * enlarged cluster have responded to the server's probes within the last second.
   */
  | 'safe-promotion'
  /** A voter that still responds is never replaced, even if its owner reports its data as lost. */
  | 'no-live-replacement'
  /** No member is added during a pause or beyond --max-members, and none is added or promoted during an alarm. */
  | 'admission-open'
  /** Defragmentation starts only if all voters are connected, and excludes membership changes. */
  | 'safe-defrag'
  /**
   * No step leaves a quorum that needs a member in its turn of either kind, unless the operator accepted that. An `end`
   * waits until the member has caught up, and the member is never removed as dead.
   */
  | 'safe-maintenance'
  /** A turn has one member, and an operator's turn has one holder. Only that member is told to go down. */
  | 'single-holder'
  /** A turn ends only with its member, with a restart's lease, or by an `end` that started after its last `begin`. */
  | 'justified-end'
  /** The reason for a refusal matches the state of the cluster. */
  | 'justified-refusal'
  /** Every wait response has an explanation and a retry delay of 1 to 60 seconds. */
  | 'explained-wait'

export interface Violation {
  readonly invariant: Invariant
  readonly atMs: number
  readonly message: string
}

/** Servers trust a probe for one second (docs/protocol.md). The extra 100 ms covers the probe's latency. */
const PROBE_GRACE_MS = 1_100
/** For two seconds, servers accept a replicated entry as proof that the leader can reach a member. */
const REPLICATION_GRACE_MS = 2_100
/** A request that has been open for this long is assumed to be in its server's queue. */
const ENQUEUE_GRACE_MS = 1_000
/** The time that the servers' views need to converge after a fault. */
const FAULT_RECOVERY_MS = 15_000
const MAX_CLOCK_SKEW_MS = 2_500
/** The longest time that a server may hold a request from a host that has lost power. */
const ORPHANED_REQUEST_MS = 40_000
/** Cleanup acts on evidence that is at most three seconds old. */
const CLEANUP_GRACE_MS = 3_100
/**
 * How long a server may keep adding or promoting members after an alarm is raised. Its view can be a second old, and
 * the reachability challenge between its decision and MemberAdd can take another second.
 */
const ALARM_GRACE_MS = 2_100
/** The member list behind a response is read before the probes, which can take a second. */
const MEMBER_LIST_GRACE_MS = 1_100
/** How long a learner's peer URL must serve another cluster before the learner is evicted (docs/protocol.md). */
const FOREIGN_PEER_TIMEOUT_MS = 30_000
/** A server cannot tell a freeze of this length from the interval between two probes. */
const UNNOTICED_FREEZE_MS = 2_000

/** Formats a violation as one line of output. `findViolations` in build.ts matches the prefix. */
export function formatViolation ({ invariant, message }: Violation): string {
  return `violation: [${invariant}] ${message}`
}

function isMaintenanceKey (key: unknown): boolean { return String(key) === TURN_KEY }

/** Observes every etcd call, membership change and join response of a run, and collects the violations. */
export class InvariantChecker {
  readonly violations: Violation[] = []
  /** The number of promotions and removals that raced with a member failure. No protocol can prevent these. */
  unavoidableRaces = 0
  joiners: readonly SimulatedJoiner[] = []
  readonly changeCounts = { add: 0, promote: 0, remove: 0 }
  readonly turns: TurnChecker
  #lastUnpausedMs = 0
  #lastFullMs = -Infinity
  #fifoSuspendedUntilMs = -Infinity
  /** Like `#lastRequestMs`, but only for requests from the host that the peer URL names. */
  readonly #lastOwnRequestMs = new Map<string, number>()
  readonly #authorizedRemovals = new Set<MemberId>()
  readonly #reportedDataLosses = new Set<MemberId>()
  /** Keyed by peer URL. */
  readonly #lastRequestMs = new Map<string, number>()
  readonly #lastResponseMs = new Map<SimulatedJoiner, number>()
  readonly #waitingSinceMs = new Map<SimulatedJoiner, number>()
  /** Keyed by peer URL. */
  readonly #voterRemovedAtMs = new Map<string, number>()
  readonly #addedAtMs = new Map<MemberId, number>()
  /** The peer URLs of joiners whose last join failed. Later joiners may overtake them. */
  readonly #failedPeerUrls = new Set<string>()
  /** For each server, how its latest attempt to take the join lock broke the queue's order, if it did. */
  readonly #overtakings = new Map<SimulatedServer, string | undefined>()
  readonly #externalLearnerUrls = new Set<string>()
  readonly #memberIds = new Map<SimulatedJoiner, MemberId>()
  /** The learners that were healthy when a server sent MemberPromote. */
  readonly #safelyPromoted = new Set<MemberId>()
  /** When the last learner that was removed had been added, by peer URL. */
  readonly #removedLearnerAddedAtMs = new Map<string, number>()
  readonly #simulation: Simulation
  readonly #network: Network
  readonly #etcd: EtcdCluster
  readonly #policy: Policy
  readonly #trace: (line: string) => void

  constructor (environment: Environment, policy: Policy, trace: (line: string) => void) {
    const { simulation, network, etcd } = environment
    this.turns = new TurnChecker(environment, (invariant, message) => { this.report(invariant, message) })
    this.#simulation = simulation
    this.#network = network
    this.#etcd = etcd
    this.#policy = policy
    this.#trace = trace
    etcd.onMembershipChange = change => { this.#onMembershipChange(change) }
    etcd.onKeysChanged = keys => { if (keys.some(isMaintenanceKey)) this.turns.onKeyChanged() }
  }

  /** Records a violation. */
  report (invariant: Invariant, message: string): void {
    const violation = { invariant, atMs: this.#simulation.nowMs, message }
    this.violations.push(violation)
    this.#trace(formatViolation(violation))
  }

  /** Suspends the FIFO check during a fault and the recovery from it, when servers may disagree about the queue. */
  suspendFifoCheck (faultDurationMs: number): void {
    const recoveredAtMs = this.#simulation.nowMs + faultDurationMs + FAULT_RECOVERY_MS
    this.#fifoSuspendedUntilMs = Math.max(this.#fifoSuspendedUntilMs, recoveredAtMs)
  }

  /** Records that an operator or the member's own node requested the member's removal. */
  authorizeRemoval (id: MemberId): void { this.#authorizedRemovals.add(id) }
  isRemovalAuthorized (id: MemberId): boolean {
    return this.#authorizedRemovals.has(id) || this.#reportedDataLosses.has(id)
  }

  /** Reports whether another joiner's learner has come and gone at a joiner's peer URL, since its last request. */
  hasEvictedAnother (joiner: SimulatedJoiner): boolean {
    const lastResponseMs = this.#lastResponseMs.get(joiner) ?? 0
    const addedAtMs = this.#removedLearnerAddedAtMs.get(joiner.peerUrl) ?? 0
    const isAddedLater = addedAtMs > lastResponseMs + ORPHANED_REQUEST_MS
    return isAddedLater && this.joiners.some(other => other !== joiner && other.peerUrl === joiner.peerUrl)
  }

  /** Records that an operator has added a learner as a standby. */
  onExternalLearner (peerUrl: string): void { this.#externalLearnerUrls.add(peerUrl) }

  /** Records a report of data loss, which authorizes the member's removal only once it stops responding. */
  onDataLossReport (id: MemberId | undefined): void { if (id !== undefined) this.#reportedDataLosses.add(id) }

  /** Records a joiner's request. */
  onRequest (joiner: SimulatedJoiner, dataLost: MemberId | undefined): void {
    const { nowMs } = this.#simulation
    this.#lastRequestMs.set(joiner.peerUrl, nowMs)
    if (joiner.peerUrl === joiner.node.peerUrl) this.#lastOwnRequestMs.set(joiner.peerUrl, nowMs)
    if (!this.#waitingSinceMs.has(joiner)) this.#waitingSinceMs.set(joiner, nowMs)
    this.onDataLossReport(dataLost)
  }

  /** Checks the cluster at the moment that `lockkeeper defrag` would take a voter offline. */
  onDefragment (server: SimulatedServer): void {
    const { nowMs } = this.#simulation
    const etcd = this.#etcd
    const nodes = etcd.voters.map(({ id }) => etcd.findNode(id))
    const isDegraded = nodes.some(a => nodes.some(b => !a || !b || nowMs - etcd.lastConnectedMs(a, b) > PROBE_GRACE_MS))
    const hasLearner = etcd.alarm === undefined && etcd.members.some(isPending)
    if (isDegraded || hasLearner) this.report('safe-defrag', `${server.name} defragmented an unstable cluster`)
    if (etcd.voters.some(voter => this.#hasTurn(voter))) {
      this.report('safe-maintenance', `${server.name} defragmented while a voter was in maintenance`)
    }
  }

  /** Checks an etcd call at the moment a server sends it. */
  onCall (server: SimulatedServer, call: keyof UnaryCalls, request: object): void {
    const { peerURLs: [peerUrl] = [], ID } = request as { peerURLs?: readonly string[], ID?: string }
    const member = this.#etcd.members.find(({ id }) => id === ID)
    if (!this.#etcd.store.pairs.has(KEY_PREFIX + PAUSE_KEY)) this.#lastUnpausedMs = this.#simulation.nowMs
    if (/^Cluster\.Member(?:Add|Promote|Remove)$/.test(call)) this.#checkAdmissionOpen(server, call, peerUrl)
    if (call === 'KV.Txn') this.#noteFifoOrder(server, request)
    if (call === 'KV.Txn') this.#checkTurnWrite(server, request)
    if (call === 'Cluster.MemberAdd' && peerUrl !== undefined) this.#checkFifoOrder(server, peerUrl)
    if (call === 'Cluster.MemberPromote' && member?.isLearner === true) this.#checkPromotion(server, member)
    if (call === 'Cluster.MemberRemove' && member !== undefined) this.#checkRemovalInMaintenance(server, member)
    if (call === 'Cluster.MemberRemove' && member?.isLearner === true) this.#checkEviction(server, member)
    if (call === 'Cluster.MemberRemove' && member?.isLearner === false) this.#checkVoterRemoval(server, member)
  }

  #displayName (id: MemberId): string { return this.#etcd.findNode(id)?.host ?? hexId(id) }
  #isReady ({ id }: Member): boolean { return this.#etcd.unhealthyForMs(this.#etcd.findNode(id)) <= PROBE_GRACE_MS }

  /**
   * Reports whether a server could consider a member ready.
   *
   * @param detectsPartitions whether the member's Status would reveal that it is partitioned from the leader
   */
  #appearsReady (member: Member, detectsPartitions: boolean): boolean {
    const node = this.#etcd.findNode(member.id)
    if (node !== undefined && this.#etcd.isStalled(node)) return false
    const mayHaveProof = this.#etcd.unhealthyForMs(node) <= REPLICATION_GRACE_MS
    return this.#isReady(member) || (!detectsPartitions && mayHaveProof && node?.isUp === true && node.hasData)
  }

  /** Returns how many more voters can fail without losing quorum. The result is negative if quorum is already lost. */
  #failureTolerance (members: readonly Member[], isReady = (member: Member): boolean => this.#isReady(member)): number {
    const voters = filterVoters(members)
    return voters.filter(voter => isStarted(voter) && isReady(voter)).length - quorum(voters.length)
  }

  #checkAdmissionOpen (server: SimulatedServer, call: keyof UnaryCalls, peerUrl: string | undefined): void {
    const { nowMs } = this.#simulation
    const { alarm, store: { pairs } } = this.#etcd
    const lock = pairs.get(KEY_PREFIX + LOCK_KEY)
    if ((JSON.parse(lock?.value.toString() ?? '{}') as Partial<LockValue>).operation === 'defrag') {
      this.report('safe-defrag', `${server.name} called ${call} during a defragmentation`)
    }
    if (call === 'Cluster.MemberRemove') return
    // A pause that precedes the lock must be in the view that the server reads under the lock.
    const pausedAtRevision = Number(pairs.get(KEY_PREFIX + PAUSE_KEY)?.create_revision ?? Infinity)
    if (call === 'Cluster.MemberAdd' && pausedAtRevision < Number(lock?.create_revision)) {
      this.report('admission-open', `${server.name} added ${peerUrl} while admission was paused`)
    }
    if (alarm === undefined || (peerUrl !== undefined && this.#isReplacement(peerUrl))) return
    const observableSinceMs = Math.max(alarm.sinceMs, ...server.freezes.map(({ toMs }) => toMs))
    if (nowMs - observableSinceMs > ALARM_GRACE_MS && [...server.lastProbes.values()].some(probe => probe.hasAlarm)) {
      this.report('admission-open', `${server.name} called ${call} during a ${alarm.kind} alarm`)
    }
  }

  #isReplacement (peerUrl: string): boolean {
    return (this.#voterRemovedAtMs.get(peerUrl) ?? -Infinity) > this.#simulation.nowMs - 30_000
  }

  /** Reports whether a member responded to the server, with the cluster's data, within the lifetime of a probe. */
  #hasJustResponded ({ lastProbes }: SimulatedServer, { id }: Member): boolean {
    return this.#simulation.nowMs - (lastProbes.get(id)?.lastHadDataMs ?? -Infinity) <= PROBE_GRACE_MS
  }

  #checkPromotion (server: SimulatedServer, learner: Member): void {
    const action = `${server.name} promoted ${this.#displayName(learner.id)}`
    if (learner.peerUrls.some(url => this.#externalLearnerUrls.has(url))) {
      this.report('safe-promotion', `${action}, which an operator added as a standby`)
    }
    const probedAtMs = server.lastProbes.get(learner.id)?.atMs ?? -Infinity
    // The client may resend the call to another endpoint while its proof is valid, even if a later probe was lost.
    const hadDataAtDecision = server.probesAtPromotion.get(learner.id)?.hasData === true
    if (!this.#hasJustResponded(server, learner) || !hadDataAtDecision) {
      this.report('safe-promotion', `${action} without a recent successful probe`)
    }
    const node = this.#etcd.findNode(learner.id)
    if (node?.defect !== undefined && this.#etcd.activeDefect(node) !== undefined && node.defect.sinceMs < probedAtMs) {
      this.report('safe-promotion', `${action} despite its defect: ${node.defect.kind}`)
    }
    if (this.#etcd.unhealthyForMs(node) > (node?.isUp === true ? REPLICATION_GRACE_MS : PROBE_GRACE_MS)) {
      this.report('safe-promotion', `${action}, which is down or has no leader`)
      return
    }
    this.#safelyPromoted.add(learner.id)
    const promoted = { ...learner, isLearner: false }
    const members = this.#etcd.members.map(member => member === learner ? promoted : member)
    if (this.#failureTolerance(members, member => this.#hasJustResponded(server, member)) < 0) {
      this.report('safe-promotion', `${action}, although too few voters had responded to form the new quorum`)
    }
    // A promotion sent during an election is safe: it waits for the next leader, whose election requires a quorum.
    const detectsPartitions = server.options.hasDistinctClientUrls && this.#etcd.leader !== undefined
    const isReady = (member: Member): boolean => member === promoted || this.#appearsReady(member, detectsPartitions)
    if (this.#failureTolerance(members, isReady) < 0) {
      this.report('quorum-preserved', `${action} while too few voters were ready`)
    } else this.#checkQuorumInMaintenance(action, members, isReady)
  }

  #hasTurn ({ id }: Pick<Member, 'id'>): boolean { return this.turns.current?.memberId === id }

  /** Checks that the members that a step leaves have a quorum without the one in maintenance. */
  #checkQuorumInMaintenance (action: string, members: readonly Member[], isReady: (member: Member) => boolean): void {
    if (this.#failureTolerance(members, member => isReady(member) && !this.#hasTurn(member)) >= 0) return
    this.report('safe-maintenance', `${action}, leaving a quorum that needs the member in maintenance`)
  }

  /** Checks a transaction that begins or ends a maintenance. */
  #checkTurnWrite (server: SimulatedServer, { compare = [], success = [] }: ITxnRequest): void {
    const ops: Array<Partial<IRequestOp>> = success
    for (const { request_put: put, request_delete_range: deletion } of ops) {
      if (isMaintenanceKey(put?.key)) this.turns.onWriteSent(String(put?.value))
      if (!this.#etcd.store.satisfies(compare)) continue
      if (isMaintenanceKey(put?.key)) this.#checkBegin(server, JSON.parse(String(put?.value)) as Maintenance)
      if (isMaintenanceKey(deletion?.key)) this.#checkEnd(server)
    }
  }

  #checkBegin (server: SimulatedServer, { memberId: id, isRestart }: Maintenance): void {
    const { voters } = this.#etcd
    const node = this.#etcd.findNode(id)
    if (node === undefined || voters.every(voter => voter.id !== id)) return
    const passesInOwnTurn = isRestart === true && this.#hasTurn({ id })
    if (passesInOwnTurn || this.turns.mayCostQuorum(id)) return
    const { hasDistinctClientUrls } = server.options
    const isReady = (voter: Member): boolean => voter.id !== id && this.#appearsReady(voter, hasDistinctClientUrls)
    if (this.#failureTolerance(voters, isReady) >= 0) return
    this.report('safe-maintenance', `${server.name} began the maintenance of ${node.host}, which the quorum needs`)
  }

  #checkEnd (server: SimulatedServer): void {
    const member = this.#etcd.members.find(({ id }) => id === this.turns.current?.memberId)
    if (member === undefined || this.turns.isEndForced(member.id)) return
    if (this.#appearsReady(member, server.options.hasDistinctClientUrls)) return
    const name = this.#displayName(member.id)
    this.report('safe-maintenance', `${server.name} ended the maintenance of ${name}, which has not caught up`)
  }

  /** Allows no grace, because a member gets no turn while the join lock is held for its removal. */
  #checkRemovalInMaintenance (server: SimulatedServer, { id, peerUrls: [peerUrl = ''] }: Member): void {
    if (!this.#hasTurn({ id }) || this.isRemovalAuthorized(id)) return
    const node = this.#etcd.findNodeByPeerUrl(peerUrl)
    const hasOwnerRejoined = (this.#lastOwnRequestMs.get(peerUrl) ?? -Infinity) > (node?.lastUpMs ?? Infinity)
    if (hasOwnerRejoined && node?.hasData === false) return
    this.report('safe-maintenance', `${server.name} removed ${this.#displayName(id)} as dead during its maintenance`)
  }

  #checkEviction (server: SimulatedServer, { id, peerUrls: [peerUrl] }: Member): void {
    const { nowMs } = this.#simulation
    const node = this.#etcd.findNodeByPeerUrl(peerUrl)
    if (node === undefined || this.isRemovalAuthorized(id) || this.#hasDefectTimedOut(node, id)) return
    const defect = this.#etcd.activeDefect(node)
    if (defect !== undefined) {
      this.report('no-premature-eviction', `${server.name} evicted ${node.host} before the timeout for ${defect}`)
      return
    }
    if (node.id !== id) return
    // Loading counts as progress only for a limited time, because any process could be listening at the peer URL.
    const maxStartupMs = this.#policy.startTimeoutMs + this.#etcd.config.loadTimeMs[1]
    const isLoading = this.#etcd.isLoading(node) && nowMs - (this.#addedAtMs.get(id) ?? 0) < maxStartupMs
    const progressSinceMs = isLoading ? node.startedAtMs : node.inSyncAtMs
    const isProgressing = isLoading || (this.#etcd.isInSync(node) && nowMs - progressSinceMs > 5_000)
    // The server cannot observe progress if a partition blocked its last probe.
    const isObservable = this.#network.linkUptimeMs(server.name, node.host) > PROBE_GRACE_MS &&
      this.#network.linkUptimeMs(node.host, server.name) > PROBE_GRACE_MS
    // An eviction that was recorded before the progress became observable is allowed to complete.
    const observableSinceMs = Math.max(progressSinceMs, this.#network.lastPartitionedMs(node.host))
    if (isProgressing && isObservable && !this.#wasEvictionRecordedBefore(id, observableSinceMs)) {
      this.report('no-premature-eviction', `${server.name} evicted ${node.host}, which was making progress`)
    }
  }

  /** Reports whether a learner's current or recent defect lasted long enough to justify its eviction. */
  #hasDefectTimedOut ({ defect }: EtcdNode, id: MemberId): boolean {
    const { nowMs } = this.#simulation
    if (defect === undefined || nowMs - defect.untilMs >= FAULT_RECOVERY_MS) return false
    const { startTimeoutMs } = this.#policy
    const timeoutMs = defect.kind === 'split-brain' ? Math.min(FOREIGN_PEER_TIMEOUT_MS, startTimeoutMs) : startTimeoutMs
    // A blocked port is timed from when it was blocked. The other timeouts may run from the learner's admission.
    const sinceMs = Math.max(this.#addedAtMs.get(id) ?? 0, defect.kind === 'blocked-peer-port' ? defect.sinceMs : 0)
    return Math.min(nowMs, defect.untilMs) - sinceMs >= timeoutMs - PROBE_GRACE_MS
  }

  #wasEvictionRecordedBefore (id: MemberId, timeMs: number): boolean {
    const pair = this.#etcd.store.pairs.get(`${KEY_PREFIX}${RECORDS_PREFIX}${hexId(id)}`)
    const { evictingAt } = JSON.parse(pair?.value.toString() ?? '{}') as Partial<JoinRecord>
    return evictingAt !== undefined && parseTimestamp(evictingAt) < timeMs + MAX_CLOCK_SKEW_MS
  }

  #checkVoterRemoval (server: SimulatedServer, voter: Member): void {
    const { nowMs } = this.#simulation
    const { id, peerUrls: [peerUrl = ''] } = voter
    const { hasDistinctClientUrls } = server.options
    const action = `${server.name} removed ${this.#displayName(id)}`
    this.#voterRemovedAtMs.set(peerUrl, nowMs)
    const remaining = this.#etcd.members.filter(member => member !== voter)
    const isReady = (member: Member): boolean => this.#appearsReady(member, hasDistinctClientUrls)
    if (this.#failureTolerance(remaining, isReady) < 0) {
      this.report('quorum-preserved', `${action}, leaving too few ready voters for a quorum`)
    } else this.#checkQuorumInMaintenance(action, remaining, isReady)
    if (!this.#authorizedRemovals.has(id) && server.lastProbes.get(id)?.hasData === true && this.#isReady(voter)) {
      this.report('no-live-replacement', `${action}, which is running and responded to the last probe`)
    }
    // A joiner with the same peer URL may replace a voter that has been unreachable for longer than a restart takes.
    // That time is measured from the server's last contact, which may be well before the voter actually failed.
    const unhealthyForMs = this.#etcd.unhealthyForMs(this.#etcd.findNode(id))
    const hasReplacement = (this.#lastRequestMs.get(peerUrl) ?? -Infinity) > nowMs - unhealthyForMs
    const lastContactMs = server.lastProbes.get(id)?.lastHadDataMs ?? Infinity
    const unreachableForMs = unhealthyForMs <= PROBE_GRACE_MS ? 0 : nowMs - lastContactMs
    const isReplaceable = hasReplacement && unreachableForMs >= Math.min(10_000, this.#policy.replaceAfterMs)
    if (this.isRemovalAuthorized(id) || isReplaceable) return
    if (this.#policy.deadMemberTimeoutMs === 0) {
      this.report('authorized-removal', `${action}, which was healthy ${Math.round(unhealthyForMs)} ms ago`)
      return
    }
    const objection = this.#findCleanupObjection(server, id)
    if (objection !== undefined) this.report('justified-cleanup', `${action} ${objection}`)
  }

  #findCleanupObjection (server: SimulatedServer, id: MemberId): string | undefined {
    const { nowMs } = this.#simulation
    const { lastLeaderSample: sample, lastProbes, startedAtMs, freezes } = server
    if (sample === undefined || nowMs - sample.atMs > CLEANUP_GRACE_MS) return 'without consulting the leader'
    const leaderContactMs = sample.atMs - (sample.unhealthyForMs.get(id) ?? 0)
    const sinceMs = Math.max(leaderContactMs, lastProbes.get(id)?.lastHadDataMs ?? nowMs, startedAtMs)
    const frozenMs = freezes.reduce((sum, { fromMs, toMs }) => {
      return sum + Math.max(0, Math.min(toMs, nowMs) - Math.max(fromMs, sinceMs) - UNNOTICED_FREEZE_MS)
    }, 0)
    const observedMs = Math.round(nowMs - sinceMs - frozenMs)
    if (observedMs < this.#policy.deadMemberTimeoutMs) return `after observing it dead for only ${observedMs} ms`
    if (nowMs - this.#lastUnpausedMs > CLEANUP_GRACE_MS) return 'while admission was paused'
    const hasSuccessor = this.joiners.some(({ peerUrl }) => {
      return !this.#isMember(peerUrl) && nowMs - (this.#lastRequestMs.get(peerUrl) ?? -Infinity) < ORPHANED_REQUEST_MS
    })
    return this.#etcd.voters.length > this.#policy.minVoters || hasSuccessor ? undefined : 'below --min-voters'
  }

  /** Judges the order when a server tries to take the join lock. etcd may accept the member only seconds later. */
  #noteFifoOrder (server: SimulatedServer, { success = [] }: ITxnRequest): void {
    const puts = success.flatMap(({ request_put: put }: Partial<IRequestOp>) => put ?? [])
    const lock = puts.find(({ key }) => String(key) === KEY_PREFIX + LOCK_KEY)
    if (lock === undefined || this.#etcd.store.pairs.has(KEY_PREFIX + LOCK_KEY)) return
    const { peerAddress } = JSON.parse(String(lock.value)) as LockValue
    this.#overtakings.set(server, this.#describeOvertaking(peerAddress))
  }

  /** Checks that the joiner being added did not overtake an eligible joiner that had waited longer. */
  #checkFifoOrder (server: SimulatedServer, peerUrl: string): void {
    const overtaking = this.#overtakings.get(server)
    this.#overtakings.delete(server)
    if (overtaking === undefined || this.#isReplacement(peerUrl)) return
    this.report('fifo-order', `${server.name} added ${peerUrl} ${overtaking}`)
  }

  #describeOvertaking (peerUrl: string): string | undefined {
    const { nowMs } = this.#simulation
    const [admitted, ...duplicates] = this.joiners.filter(joiner => joiner.peerUrl === peerUrl)
    if (duplicates.length > 0 || nowMs < this.#fifoSuspendedUntilMs) return undefined
    // Requests from before and after a reboot share one queue entry, which is deleted when either request finishes.
    if (admitted !== undefined && nowMs - admitted.lastPowerLossMs < ORPHANED_REQUEST_MS) return undefined
    const queue = this.#readQueue()
    const position = queue.findIndex(entry => entry.peerAddress === peerUrl)
    for (const { node, peerAddress } of position === -1 ? queue : queue.slice(0, position)) {
      const overtaken = this.joiners.find(joiner => joiner.peerUrl === peerAddress && joiner.spec.name === node)
      const isExempt = this.#isMember(peerAddress) || this.#failedPeerUrls.has(peerAddress)
      if (overtaken === undefined || isExempt || this.#hasIdentityConflict(overtaken)) continue
      // The admitted joiner may have waited longer but lost its queue entry.
      if (this.#waitTimeMs(overtaken) <= this.#waitTimeMs(admitted)) continue
      const request = [...overtaken.openRequests.values()].find(({ server: { process }, sinceMs }) => {
        return process.isAlive && !process.isFrozen && nowMs - sinceMs > ENQUEUE_GRACE_MS
      })
      if (request === undefined) continue
      return `ahead of ${overtaken.spec.host}, which queued earlier and had been waiting on ${request.server.name} ` +
        `for ${Math.round(nowMs - request.sinceMs)} ms`
    }
    return undefined
  }

  /** Checks that no voter is still queued, which would delay later joiners. Only valid after a run without faults. */
  checkQueueDrained (): void {
    for (const { node, peerAddress } of this.#readQueue()) {
      const isVoter = this.#etcd.voters.some(({ name, peerUrls }) => name === node && peerUrls.includes(peerAddress))
      const joiner = this.joiners.find(({ peerUrl }) => peerUrl === peerAddress)
      if (!isVoter || joiner?.spec.client !== 'normal' || this.#hasIdentityConflict(joiner)) continue
      this.report('fifo-order', `${node} is a voter but is still queued`)
    }
  }

  #waitTimeMs (joiner: SimulatedJoiner | undefined): number {
    const sinceMs = joiner === undefined ? undefined : this.#waitingSinceMs.get(joiner)
    return sinceMs === undefined ? 0 : this.#simulation.nowMs - sinceMs
  }

  /** Returns the queue entries stored in etcd, oldest first. */
  #readQueue (): ReadonlyArray<Pick<QueueEntry, 'node' | 'peerAddress'>> {
    return [...this.#etcd.store.pairs]
      .filter(([key]) => key.startsWith(`${KEY_PREFIX}${QUEUE_PREFIX}`))
      .sort(([, a], [, b]) => Number(a.create_revision) - Number(b.create_revision))
      .map(([, { value }]) => JSON.parse(value.toString()) as QueueEntry)
  }

  #isMember (peerUrl: string): boolean {
    return this.#etcd.members.some(({ peerUrls }) => peerUrls.includes(peerUrl))
  }

  /** Reports whether another joiner has the same name or peer URL. One of the two is then refused or waits forever. */
  #hasIdentityConflict (joiner: SimulatedJoiner): boolean {
    return this.joiners.some(other => other !== joiner &&
      (other.spec.name === joiner.spec.name || other.peerUrl === joiner.peerUrl))
  }

  /** Reports whether a joiner has the name of a voter that has long been lost, and that cleanup will remove. */
  #succeedsDeadVoter (joiner: SimulatedJoiner): boolean {
    const namesakes = this.joiners.filter(other => other !== joiner && other.spec.name === joiner.spec.name)
    const isLost = ({ isDestroyed, node }: SimulatedJoiner): boolean =>
      isDestroyed && this.#simulation.nowMs - node.lastUpMs > PROBE_GRACE_MS + 1_500
    return this.#policy.deadMemberTimeoutMs > 0 && namesakes.length > 0 && namesakes.every(isLost)
  }

  #onMembershipChange ({ kind, member, previousMembers }: MembershipChange): void {
    const { id, peerUrls: [peerUrl = ''] } = member
    const { members, voters } = this.#etcd
    const formatNames = (list: readonly Member[]): string => list.map(({ id }) => this.#displayName(id)).join(', ')
    this.changeCounts[kind]++
    if (previousMembers.length >= this.#policy.maxMembers) this.#lastFullMs = this.#simulation.nowMs
    if (kind === 'add') this.#addedAtMs.set(id, this.#simulation.nowMs)
    if (kind === 'remove' && member.isLearner) {
      this.#failedPeerUrls.add(peerUrl)
      this.#removedLearnerAddedAtMs.set(peerUrl, this.#addedAtMs.get(id) ?? 0)
    }
    if (kind === 'promote') this.#failedPeerUrls.delete(peerUrl)
    this.#trace(`etcd: ${kind} ${this.#displayName(id)} (voters: ${formatNames(voters)})`)
    const pending = members.filter(isPending)
    if (kind === 'add' && pending.length > 1) {
      this.report('single-pending-member', `${pending.length} members are pending: ${formatNames(pending)}`)
    }
    if (kind === 'add' && members.length > this.#policy.maxMembers) {
      this.report('admission-open', `the cluster has ${members.length} members, which exceeds --max-members`)
    }
    // `#checkVoterRemoval` found enough voters ready when the call was sent, so one has lost its data after its proof.
    const survivors = voters.filter(voter => this.#etcd.findNode(voter.id)?.hasData === true)
    if (kind === 'remove' && !member.isLearner && survivors.length < quorum(voters.length)) this.unavoidableRaces++
    if (kind !== 'promote') return
    const hasData = this.#etcd.findNode(id)?.hasData === true
    if (hasData && this.#failureTolerance(members) >= this.#failureTolerance(previousMembers)) return
    // The server is not at fault if the learner failed while MemberPromote was in flight.
    if (this.#safelyPromoted.has(id)) this.unavoidableRaces++
    else this.report('quorum-preserved', `promoting ${this.#displayName(id)} lowered the failure tolerance`)
  }

  /** Checks a server's response to a join request. */
  onResponse (joiner: SimulatedJoiner, server: SimulatedServer, result: JoinResult): void {
    this.#lastResponseMs.set(joiner, this.#simulation.nowMs)
    if (result.kind === 'disconnected') return
    if (result.kind !== 'wait') this.#waitingSinceMs.delete(joiner)
    const { host } = joiner.spec
    const summary = result.kind === 'member' ? hexId(result.memberId) : `${result.reason}: ${result.detail}`
    this.#trace(`${server.name} -> ${host}: ${result.kind} ${summary}`)
    switch (result.kind) {
      case 'member':
        this.#checkMembership(joiner, result.memberId, result.initialCluster)
        return
      case 'wait':
        countResponse(result.reason)
        if (result.detail === '' || result.retryAfterSeconds < 1 || result.retryAfterSeconds > 60) {
          this.report('explained-wait', `${host} got Retry-After ${result.retryAfterSeconds} with "${result.detail}"`)
        }
        return
      case 'refuse':
        if (!this.#isRefusalJustified(joiner, result.reason)) {
          this.report('justified-refusal', `${server.name} refused ${host} with ${summary}`)
        }
    }
  }

  #isRefusalJustified (joiner: SimulatedJoiner, reason: RefusalReason): boolean {
    if (this.#hasIdentityConflict(joiner) && !this.#succeedsDeadVoter(joiner)) return true
    const wasJustFull = this.#simulation.nowMs - this.#lastFullMs <= MEMBER_LIST_GRACE_MS
    if (reason === 'ClusterFull') return this.#etcd.members.length >= this.#policy.maxMembers || wasJustFull
    const wasRecentlyUp = joiner.node.isUp || this.#simulation.nowMs - joiner.node.lastUpMs <= PROBE_GRACE_MS + 1_500
    return reason === 'AlreadyMember' && wasRecentlyUp
  }

  #checkMembership (joiner: SimulatedJoiner, id: MemberId, initialCluster: readonly string[]): void {
    const { host, name, client } = joiner.spec
    const names = initialCluster.map(entry => entry.slice(0, entry.indexOf('=')))
    const hasUnsafeUrl = initialCluster.some(entry => entry.includes('?'))
    if (new Set(names).size < names.length || !initialCluster.includes(`${name}=${joiner.peerUrl}`) || hasUnsafeUrl) {
      this.report('unique-membership', `${host} got an invalid initial cluster: ${initialCluster.join()}`)
    }
    const previousId = this.#memberIds.get(joiner)
    if (previousId !== undefined && previousId !== id && this.#etcd.members.some(member => member.id === previousId)) {
      this.report('unique-membership', `${host} got member ${hexId(id)} but still owns member ${hexId(previousId)}`)
    }
    const owner = [...this.#memberIds].find(([other, otherId]) => other !== joiner && otherId === id)?.[0]
    // k0s sends no secret, so two nodes with the same name, peer URL and token are indistinguishable.
    if (owner !== undefined && owner.spec.client !== 'k0s' && client !== 'k0s') {
      this.report('unique-membership', `${host} got member ${hexId(id)}, which belongs to ${owner.spec.host}`)
    }
    this.#memberIds.set(joiner, id)
  }
}
