/** Raft's arithmetic, and questions about a view that depend on it. */
import { hexId, isPending, isStarted } from './types.ts'
import type { ClusterView, ObservedMember } from './types.ts'

/** How many of `voters` must agree. */
export function quorum (voters: number): number {
  return Math.floor(voters / 2) + 1
}

export function voters (view: ClusterView): readonly ObservedMember[] {
  return view.members.filter(member => !member.isLearner)
}

export function readyVoters (view: ClusterView): readonly ObservedMember[] {
  return voters(view).filter(member => member.ready && isStarted(member))
}

/** Voters that are dead, cut off from the others, or never started. */
export function missingVoters (view: ClusterView): readonly ObservedMember[] {
  return voters(view).filter(member => !member.ready || !isStarted(member))
}

/** In the order in which this replica first saw them. */
export function pendingMembers (view: ClusterView): readonly ObservedMember[] {
  return view.members.filter(isPending)
    .sort((a, b) => b.observedForMs - a.observedForMs || (BigInt(a.id) < BigInt(b.id) ? -1 : 1))
}

/**
 * Does this etcd add no member while any voter is down? Only running members tell their version. During an upgrade it
 * depends on the member that is asked: then this is false, and etcd itself decides.
 */
export function clusterRequiresAllVoters (view: ClusterView): boolean {
  const known = readyVoters(view).filter(({ version }) => version !== undefined)
  return known.length > 0 && known.every(member => member.requiresAllVoters === true)
}

/**
 * Would the other voters that are fit be a quorum without this one? Never true for the last voter. One that knows no
 * leader may be connected to this voter alone, and two without a connection may both need it.
 */
export function canRemoveSafely (view: ClusterView, voter: ObservedMember): boolean {
  const others = voters(view).length - 1
  const isLed = ({ status }: ObservedMember): boolean => status === undefined || status.leader !== undefined
  const fit = readyVoters(view).filter(other => other.id !== voter.id && isLed(other))
  return fit.some(leader => fit.filter(other => !areDisconnected(leader, other)).length >= quorum(others))
}

/**
 * Do two members say that they have no connection to each other? Since one of them got another address, an etcd may
 * count it as gone for good, while the other one knows better.
 */
export function areDisconnected (one: ObservedMember, other: ObservedMember): boolean {
  const words = [one.disconnectedPeers?.includes(other.id), other.disconnectedPeers?.includes(one.id)]
  return words.includes(true) && !words.includes(false)
}

/**
 * Why this learner must not be promoted now; undefined if it may be. etcd itself promotes an in-sync learner that has
 * just died, and does not check whether the voters are alive. Either can cost the quorum for good (seen on 3.4.23,
 * 3.5.16 and 3.5.30).
 */
export function promotionBlocker (view: ClusterView, learner: ObservedMember): string | undefined {
  const record = view.records.get(learner.id)
  if (record?.evictingAt !== undefined) return `it is being removed: ${record.message ?? 'somebody asked for it'}`
  if (record?.dataLost === true) return 'it is being removed: its data is lost'
  if (learner.peer === 'foreign') return explainForeignPeer(learner)
  if (learner.tlsError !== undefined) {
    return `the other members do not connect to it, because its certificate ${learner.tlsError}`
  }
  if (!isStarted(learner)) return learner.alive ? 'it is still loading the cluster\'s data' : 'it has not started'
  if (!learner.ready) return explainNotReady(learner)
  const all = voters(view).length
  const fit = readyVoters(view).length
  const needed = quorum(all + 1)
  if (fit + 1 < needed) {
    return `only ${fit} of ${all} voters can be reached, and one more voter would need ${needed}`
  }
  if (view.alarms.length > 0) return `etcd has raised a ${view.alarms.join(' and ')} alarm, and takes no writes`
  return undefined
}

/** Why a pending member is not a voter yet: from the view, or else from the replica that attends it. */
export function explainPending (view: ClusterView, member: ObservedMember): string | undefined {
  const slot = view.lock?.value
  return promotionBlocker(view, member) ?? (slot?.memberId === member.id ? slot.message : undefined)
}

/** k0s (up to 1.36, its newest) begins its own cluster if it cannot reach the others' peer ports for two minutes. */
export function explainForeignPeer ({ peerUrls }: ObservedMember): string {
  return `an etcd of another cluster answers at ${peerUrls.join(', ')}; ` +
    'k0s creates one if it cannot reach port 2380 of the others: ' +
    'open that port, run `k0s reset` there, and let it join again'
}

/** Why a started member cannot vote. */
export function explainNotReady ({ alive: there, peerUnreachableForMs: cutOffForMs, peerUrls }: ObservedMember): string {
  if (!there) return 'it does not answer'
  if (cutOffForMs > 0) return `it cannot be reached at its peer URL, ${peerUrls.join(', ')}`
  return 'it is still loading the cluster\'s data'
}

/** Its name. etcd learns it only when the member starts; until then it is in the join record. */
export function displayName (view: ClusterView, { id, name }: Pick<ObservedMember, 'id' | 'name'>): string {
  return name || (view.records.get(id)?.node ?? hexId(id))
}

/** A member for messages: by its name, or by its peer URLs if it has none yet. */
export function formatMember ({ id, name, peerUrls }: ObservedMember): string {
  return name === '' ? `${hexId(id)} at ${peerUrls.join(', ')} (never started)` : `${name} (${hexId(id)})`
}
