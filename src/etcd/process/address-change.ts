/** Updates a member's peer URL in the membership after its host's address has changed. */
import type { CallOptions } from '../../admission/ports.ts'
import type { Endpoint } from '../client/endpoint.ts'

interface ListedMember {
  readonly id: string
  readonly peerUrl: string | undefined
}

/**
 * Sets the peer URL of the member that serves `endpoint`. Idempotent.
 * @returns whether the member list confirms the URL
 */
export async function ensurePeerUrl (endpoint: Endpoint, peerUrl: string, callOptions: CallOptions): Promise<boolean> {
  const member = await fetchEndpointMember(endpoint, callOptions)
  if (member === undefined || member.peerUrl === peerUrl) return member !== undefined
  await endpoint.unary('Cluster.MemberUpdate', { ID: member.id, peerURLs: [peerUrl] }, callOptions)
  // Read back the result, because the update may have been applied even if its response was lost.
  return (await fetchEndpointMember(endpoint, callOptions))?.peerUrl === peerUrl
}

/** Looks up the member that serves `endpoint`. Returns undefined if the call fails or the member is not listed. */
async function fetchEndpointMember (endpoint: Endpoint, callOptions: CallOptions): Promise<ListedMember | undefined> {
  const list = await endpoint.unary('Cluster.MemberList', { linearizable: true }, callOptions)
  if (!list.ok) return undefined
  const { header, members } = list.value
  const member = members.find(({ ID }) => ID === header.member_id)
  return member && { id: member.ID, peerUrl: member.peerURLs[0] }
}
