/**
 * Explains why a member is not part of the cluster, claiming no more than the probes show.
 *
 * Without the start guard, k0s (as of 1.36) bootstraps a new cluster if it cannot reach the existing members' peer
 * ports for two minutes. If the port is blocked in both directions, the server cannot tell that host from one that
 * never started etcd.
 */
import { isStarted } from '../../lib/etcd.ts'
import type { ClusterView, ObservedMember } from './types.ts'

/** A healthy joiner starts etcd within this time, so until then there is no reason to suspect the network. */
const NORMAL_STARTUP_MS = 5_000

/** Reports whether a member is unstarted and nothing responds at its peer URL. */
export function hasNoContact (member: ObservedMember): boolean {
  return !isStarted(member) && !member.alive && member.peer === 'unreachable'
}

/** Gives the possible causes of {@link hasNoContact}. */
export function explainNoContact (member: ObservedMember): string {
  return member.unreachableForMs < NORMAL_STARTUP_MS ? 'the member has not started' : explainProlongedNoContact(member)
}

/** Gives the possible causes of {@link hasNoContact} once a normal start would have finished. */
export function explainProlongedNoContact (member: ObservedMember): string {
  return `the member has not started, or ${formatPeerPort(member)} is blocked`
}

/** Returns the remedy for {@link explainNoContact}. */
export function noContactRemediation (view: ClusterView, member: ObservedMember): string {
  const fix = `Check the joiner's log. If its etcd cannot connect, open ${formatPeerPort(member)} in both ` +
    `directions between ${member.peerUrls.join(', ')} and all members`
  if (!mayBeK0s(view, member)) return fix
  return `${fix}. A k0s controller with Lockkeeper then joins by itself. One without it bootstraps its own cluster ` +
    'after two minutes, and needs `k0s reset` before it joins again'
}

/** States that a member's peer URL leads to an HTTP server that is not a peer port. */
export function explainOtherService ({ peerUrls }: ObservedMember): string {
  return `something other than etcd's peer port responds at ${peerUrls.join(', ')}, such as a client port, a ` +
    'metrics port or a proxy'
}

/** States that the etcd at a member's peer URL has a different cluster ID. */
export function explainForeignPeer ({ peerUrls }: ObservedMember): string {
  return `the etcd at ${peerUrls.join(', ')} belongs to another cluster`
}

/** Returns the remedy for {@link explainForeignPeer}. */
export function foreignPeerRemediation (view: ClusterView, member: ObservedMember): string {
  const hint = mayBeK0s(view, member) ? ' (with k0s, run `k0s reset`)' : ''
  return `Back up anything that you need from that cluster, erase that host's etcd data${hint}, and join it again`
}

/**
 * Explains a learner with a different cluster ID, and how to fix it. The port is suspected only if Lockkeeper admitted
 * the learner, because other join APIs also cause splits by admitting controllers concurrently.
 */
export function explainForeignLearner (view: ClusterView, learner: ObservedMember): string {
  const isPortSuspect = view.records.get(learner.id)?.origin === 'request' && mayBeK0s(view, learner)
  const cause = isPortSuspect
    ? ' k0s without Lockkeeper bootstraps a cluster if it cannot reach port 2380 on the members, so check that port.'
    : ''
  return `${explainForeignPeer(learner)}.${cause} ${foreignPeerRemediation(view, learner)}`
}

/** Even in a k0s cluster, a joiner that sent a member secret is not k0s, which never sends one. */
function mayBeK0s ({ isK0s, records }: ClusterView, { id }: ObservedMember): boolean {
  return isK0s && records.get(id)?.secretHash === undefined
}

function formatPeerPort ({ peerUrls: [peerUrl = ''] }: ObservedMember): string {
  const port = /:(\d+)$/.exec(peerUrl)?.[1]
  return port === undefined ? 'the peer port' : `port ${port}`
}
