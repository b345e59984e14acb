import { isIP } from 'node:net'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { isLocalAddress, isLoopback, listHosts } from '../../lib/net.ts'

/** Returns this host's member. All k0s members advertise loopback or a socket, where only the local one responds. */
export function findLocalMember ({ members }: ClusterView): ObservedMember | undefined {
  return members.find(({ status, clientUrls }) => status !== undefined && listHosts(clientUrls).every(isLoopback)) ??
    members.find(({ peerUrls }) => listHosts(peerUrls).some(host => isIP(host) !== 0 && isLocalAddress(host)))
}
