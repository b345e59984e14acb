/** Chooses the member that receives a membership change. */
import type { MemberId } from '../../lib/etcd.ts'
import { areDisconnected, readyVoters } from './quorum.ts'
import type { ClusterView, ObservedMember } from './types.ts'

/**
 * Returns the voter to send a MemberAdd or MemberRemove to, or undefined if the configured endpoint will do.
 *
 * The member that receives the call rejects it unless it counts enough voters as connected. If a send fails just after
 * a peer has reconnected, etcd counts that peer as disconnected until either restarts, and so rejects every change
 * (https://github.com/etcd-io/etcd/issues/14523). Another voter makes the same check with correct information.
 *
 * @param leavingId the member to be removed. Its connections say nothing about those of the voters that remain.
 */
export function chooseProposer (view: ClusterView, leavingId?: MemberId): ObservedMember | undefined {
  const ready = readyVoters(view)
  const listMissedPeers = ({ disconnectedPeers }: ObservedMember): ObservedMember[] =>
    ready.filter(({ id }) => disconnectedPeers?.includes(id) === true)
  const isMistaken = (voter: ObservedMember): boolean =>
    listMissedPeers(voter).some(peer => !areDisconnected(voter, peer))
  const isConnectedToAll = (voter: ObservedMember): boolean =>
    ready.every(({ id }) => id === voter.id || voter.connectedPeers?.includes(id) === true)

  if (!ready.some(isMistaken)) return undefined
  return ready.find(voter => voter.id !== leavingId && isConnectedToAll(voter))
}
