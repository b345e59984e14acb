/** Quorum arithmetic, the safety checks built on it, and member descriptions for messages. */
import { hexId, isPending, isStarted } from '../../lib/etcd.ts'
import type { Member } from '../../lib/etcd.ts'
import { explainForeignLearner, explainNoContact, explainOtherService } from './diagnosis.ts'
import { findPendingOwner, isExternalLearner } from './ownership.ts'
import { mustWait } from './types.ts'
import type { ClusterView, LockValue, ObservedMember, Wait } from './types.ts'

type LinkReport = Pick<ObservedMember, 'id' | 'connectedPeers' | 'disconnectedPeers'>

/** The promotion blocker of a learner that is running but does not have the data yet. */
export const LOADING_MESSAGE = 'the member is still loading the cluster\'s data'
const UNPROVEN_MESSAGE = 'has not confirmed a new write in time (check its disk and its connections to the others)'
/** The time allowed for a member to connect to its peers after starting, and to report those connections. */
export const CONNECT_GRACE_MS = 5_000

/** Returns the number of voters that form a majority. */
export function quorum (voterCount: number): number {
  return Math.floor(voterCount / 2) + 1
}

/** Returns all voting members, regardless of their health. */
export function voters (view: ClusterView): readonly ObservedMember[] {
  return view.members.filter(member => !member.isLearner)
}

/** Reports whether it is the member's turn to be down. It then counts as down even while it runs, but never as dead. */
export function isInMaintenance ({ maintenance }: ClusterView, { id }: Pick<Member, 'id'>): boolean {
  return maintenance?.memberId === id
}

/** Returns the view without its maintenance, for a caller that needs the members' true health. */
export function ignoreMaintenance (view: ClusterView): ClusterView {
  return view.maintenance === undefined ? view : { ...view, maintenance: undefined }
}

/** Returns the voters that currently count toward quorum. */
export function readyVoters (view: ClusterView): readonly ObservedMember[] {
  return voters(view).filter(member => member.ready && isStarted(member) && !isInMaintenance(view, member))
}

/** Returns the voters that are down, partitioned, unstarted or in maintenance. */
export function missingVoters (view: ClusterView): readonly ObservedMember[] {
  return voters(view).filter(member => !member.ready || !isStarted(member) || isInMaintenance(view, member))
}

/** Returns the started voters that do not respond to this server, although they are expected to. */
export function deadVoters (view: ClusterView): readonly ObservedMember[] {
  return voters(view).filter(member => !member.alive && isStarted(member) && !isInMaintenance(view, member))
}

/**
 * What a view shows about the cluster's quorum.
 * - confirmed: a linearizable read succeeded.
 * - lost: so many voters are down or have no leader that the rest are not a majority.
 * - isolated: the voters that respond have no leader. The unreachable ones may be serving without them.
 * - unknown: the read failed, and the probes do not show why. That is typical of an overloaded cluster.
 */
export type QuorumState = typeof QUORUM_STATES[number]
export const QUORUM_STATES = ['confirmed', 'lost', 'isolated', 'unknown'] as const

/** Determines the state of the quorum. A timeout is never taken for its loss. */
export function assessQuorum (view: ClusterView): QuorumState {
  if (!view.stale) return 'confirmed'
  const all = voters(view)
  const isMajority = (members: readonly ObservedMember[]): boolean => members.length >= quorum(all.length)
  const notDown = all.filter(({ health, alive }) => health === 'unstarted' ? alive : health !== 'down')
  if (!isMajority(notDown)) return 'lost'

  // Slow voters keep losing and electing leaders, and commit writes in between.
  const mayBeOverloaded = isMajority(notDown.filter(({ health }) => health !== 'unreachable')) &&
    notDown.some(({ health }) => health === 'slow')
  if (mayBeOverloaded) return 'unknown'
  if (!isMajority(notDown.filter(voter => !reportsNoLeader(voter)))) return 'lost'
  const responding = all.filter(({ status }) => status !== undefined)
  return responding.length > 0 && responding.every(reportsNoLeader) ? 'isolated' : 'unknown'
}

/** Reports whether there is evidence that the voters within reach have no quorum. */
export function lacksQuorum (view: ClusterView): boolean {
  const state = assessQuorum(view)
  return state === 'lost' || state === 'isolated'
}

/**
 * Explains why a view is stale.
 * @param suffix follows the summary. By default, it names the voters that are not ready.
 */
export function explainStaleView (view: ClusterView, suffix = missingVotersSuffix(view)): Wait {
  if (!lacksQuorum(view)) return mustWait('QuorumUnknown', `etcd did not confirm its quorum in time${suffix}`)
  const scope = assessQuorum(view) === 'isolated' ? ' within reach of this host' : ''
  return mustWait('NoQuorum', `etcd has no quorum${scope}${suffix}`)
}

/** Lists the voters that are not ready, for the end of a message. Empty if there are none. */
export function missingVotersSuffix (view: ClusterView): string {
  const missing = missingVoters(view).map(voter => {
    if (isInMaintenance(view, voter)) return describeMaintenance(view)
    if (voter.lacksProof === true) return `${formatMember(voter)} ${UNPROVEN_MESSAGE}`
    if (voter.peer === 'other-service') return `${formatMember(voter)} has a peer URL at which something else responds`
    if (voter.isUnreachableLocally === true && voter.resolvesToLoopback === true) {
      return `${formatMember(voter)} has a peer URL that its own host resolves to loopback (check its /etc/hosts)`
    }
    const isResponding = voter.health === 'healthy' || voter.health === 'reachable'
    return `${formatMember(voter)} is ${isResponding ? 'not ready' : voter.health}`
  })
  return missing.length === 0 ? '' : `; ${missing.join(', ')}`
}

/** Names the member that has the turn, and any command that ends it. Returns undefined if there is none. */
export function describeMaintenance (view: ClusterView): string | undefined {
  const member = view.members.find(candidate => isInMaintenance(view, candidate))
  if (member === undefined || view.maintenance === undefined) return undefined
  const { isRestart, reason, user } = view.maintenance
  if (isRestart === true) return `${formatMember(member)} is restarting`
  return `${formatMember(member)} is in maintenance (${reason}) until ${user} runs ` +
    `\`lockkeeper maintenance end ${hexId(member.id)}\``
}

/** Reports whether a member has responded, and has said that it has no leader. */
export function reportsNoLeader ({ status }: ObservedMember): boolean {
  return status !== undefined && status.leader === undefined
}

/** Returns the members that are joining, in the order in which this replica first saw them. */
export function pendingMembers (view: ClusterView): readonly ObservedMember[] {
  return view.members.filter(member => isPending(member) && !isExternalLearner(view, member))
    .sort((a, b) => b.observedForMs - a.observedForMs || (BigInt(a.id) < BigInt(b.id) ? -1 : 1))
}

/**
 * Reports whether the ready voters all run an etcd version that rejects MemberAdd while any voter is down.
 * During an upgrade the outcome depends on which member handles the call, so this returns false and etcd decides.
 */
export function clusterRequiresAllVoters (view: ClusterView): boolean {
  const withKnownVersion = readyVoters(view).filter(({ version }) => version !== undefined)
  return withKnownVersion.length > 0 && withKnownVersion.every(member => member.requiresAllVoters === true)
}

/**
 * Reports whether the cluster would keep quorum after removing `voter`. Always false for the last voter.
 *
 * At least one remaining voter must be connected to a majority, so that it can be elected. Voters that report no leader
 * are not counted, because their only connection may be to the voter being removed.
 */
export function canRemoveSafely (view: ClusterView, voter: ObservedMember): boolean {
  const newQuorum = quorum(voters(view).length - 1)
  const remaining = readyVoters(view).filter(member => member.id !== voter.id && !reportsNoLeader(member))
  return largestConnectedGroup(remaining).length >= newQuorum
}

/** Returns the voters that are ready, and connected well enough to elect a leader, while `stopped` are down. */
export function listSurvivors (view: ClusterView, stopped: readonly ObservedMember[]): readonly ObservedMember[] {
  return largestConnectedGroup(readyVoters(view).filter(voter => stopped.every(({ id }) => id !== voter.id)))
}

/**
 * Returns the largest group of members that can vote for the same candidate, including that candidate. A link whose
 * state is unknown counts, because some setups expose no metrics.
 */
function largestConnectedGroup (members: readonly ObservedMember[]): readonly ObservedMember[] {
  const groups = members.map(candidate => members.filter(peer => !areDisconnected(candidate, peer)))
  return groups.reduce((largest, group) => group.length > largest.length ? group : largest, [])
}

/**
 * Reports whether the metrics of two members show that they have no link. One report of an active link prevails,
 * because etcd may report a peer as disconnected indefinitely after an address change.
 */
export function areDisconnected (a: LinkReport, b: LinkReport): boolean {
  const isActive = a.connectedPeers?.includes(b.id) === true || b.connectedPeers?.includes(a.id) === true
  if (a.id === b.id || isActive) return false
  const areBothReadable = a.connectedPeers !== undefined && b.connectedPeers !== undefined
  const isLost = a.disconnectedPeers?.includes(b.id) === true || b.disconnectedPeers?.includes(a.id) === true
  return areBothReadable || isLost
}

/** Returns the members that are disconnected from any other of the given members. */
export function listDisconnected<T extends LinkReport> (members: readonly T[]): T[] {
  return members.filter(member => members.some(peer => areDisconnected(member, peer)))
}

/**
 * Returns a message that explains why the learner cannot be promoted now, or undefined if promotion is safe.
 *
 * etcd's own check is not enough: it promotes an in-sync learner that has just died, and it ignores whether the voters
 * are alive. Either can cause permanent quorum loss (seen on 3.4.23, 3.5.16 and 3.5.30).
 */
export function promotionBlocker (view: ClusterView, learner: ObservedMember): string | undefined {
  const record = view.records.get(learner.id)
  if (record?.evictingAt !== undefined) return `eviction in progress: ${record.message ?? 'removal was requested'}`
  if (record?.dataLossReported === true) return 'the member lost its data and will be evicted'
  return checkLearnerReady(view, learner) ?? checkClusterReady(view, learner)
}

function checkLearnerReady (view: ClusterView, learner: ObservedMember): string | undefined {
  if (learner.peer === 'foreign') return explainForeignLearner(view, learner)
  if (learner.peer === 'other-service') return explainOtherService(learner)
  if (learner.tlsError !== undefined) return `peers reject the member because its certificate ${learner.tlsError}`
  if (learner.alive && (!isStarted(learner) || learner.peer === 'uninitialized')) return LOADING_MESSAGE
  if (!isStarted(learner)) return explainNoContact(learner)
  if (learner.ready) return undefined
  if (learner.lacksProof === true) return explainUnprovenLearner(learner)
  if (!learner.alive || learner.health === 'slow') return explainSilence(view, learner)
  if (learner.isUnverified === true && learner.status === undefined) {
    return 'the server cannot verify the member; check that each trusts the other\'s CA (--etcd-ca, --etcd-peer-cert)'
  }
  if (learner.peerUnreachableForMs > 0) return `the peer URL ${learner.peerUrls.join(', ')} is unreachable`
  return explainSilence(view, learner)
}

function explainUnprovenLearner ({ status, peer }: ObservedMember): string {
  return status === undefined && peer === 'unidentified'
    ? 'the learner\'s peer port rejects this server; start the server with --etcd-peer-cert and --etcd-peer-key'
    : 'the learner is not receiving log entries; check its disk, and the network between the learner and the voters'
}

function explainSilence ({ probeTimeoutMs }: ClusterView, { health }: ObservedMember): string {
  const silence = `the member is not responding within ${probeTimeoutMs} ms`
  if (health === 'slow') return `${silence}: it is running, but is overloaded or frozen`
  return health === 'down'
    ? 'the member is down'
    : `${silence}: it is down, or its latency is too high for etcd's election-timeout`
}

function checkClusterReady (view: ClusterView, learner: ObservedMember): string | undefined {
  const voterCount = voters(view).length
  const readyCount = readyVoters(view).length
  const newQuorum = quorum(voterCount + 1)
  const newReadyCount = isInMaintenance(view, learner) ? readyCount : readyCount + 1
  if (newReadyCount < newQuorum) {
    return `only ${readyCount} of ${voterCount} voters are ready, and quorum would be ${newQuorum} after the ` +
      `promotion${missingVotersSuffix(view)}`
  }
  if (view.alarms.length > 0) return `etcd has an active ${view.alarms.join(' and ')} alarm and rejects writes`
  return undefined
}

/** Explains why a member is still pending. Falls back to the message that its reconciler stored in the join lock. */
export function explainPending (view: ClusterView, member: ObservedMember): string | undefined {
  const lock = view.lock?.value
  return promotionBlocker(view, member) ?? (lock?.memberId === member.id ? lock.message : undefined)
}

/** Returns the value of the join lock, unless it is free or its holder is not changing the membership. */
export function findMembershipLock ({ lock }: ClusterView): LockValue | undefined {
  return lock?.value.operation === undefined ? lock?.value : undefined
}

/** Returns a member's name, if known. An unstarted member has none in etcd, so this falls back to its join record. */
export function findName (view: ClusterView, { id, name }: Pick<Member, 'id' | 'name'>): string | undefined {
  if (name !== '') return name
  const member = view.members.find(candidate => candidate.id === id)
  // The record is written only after the member has been added.
  return (view.records.get(id) ?? (member && findPendingOwner(view, member)))?.node
}

/** Returns a member's name, or its ID if {@link findName} finds none. */
export function displayName (view: ClusterView, member: Pick<Member, 'id' | 'name'>): string {
  return findName(view, member) ?? hexId(member.id)
}

/** Formats a member for messages as its name and ID, or as its ID and peer URLs if it has not started. */
export function formatMember ({ id, name, peerUrls }: Member): string {
  return name === '' ? `${hexId(id)} at ${peerUrls.join(', ')} (never started)` : `${name} (${hexId(id)})`
}

/** Formats a pending member like {@link formatMember}, but with the name from its join record if it has not started. */
export function formatJoiner (view: ClusterView, member: Member): string {
  return formatMember({ ...member, name: findName(view, member) ?? '' })
}
