/** Updates a member's peer URL in the membership after its host's address has changed. */
import type { CallOptions } from '../../admission/ports.ts'
import { preferPort } from '../../lib/free-port.ts'
import { formatUrl, isLocalAddress, isLoopback, urlHost } from '../../lib/net.ts'
import type { Endpoint } from '../client/endpoint.ts'
import { PEER_PORT } from './identity.ts'

interface ListedMember {
  readonly id: string
  readonly peerUrl: string | undefined
  readonly isOnlyMember: boolean
}

interface MigrateOptions {
  /** The peer URL recorded at the last start. */
  readonly peerUrl: string
  /** The address at which other members can now reach this host. */
  readonly peerHost: string
  readonly connect: () => Promise<Endpoint>
  readonly callOptions: CallOptions
}

/**
 * Moves the embedded member's peer URL to the host's current address. This is needed if the host no longer has the old
 * address, or if a member that was bootstrapped on loopback (by `npm start`) must now be reachable from other hosts.
 * A member moves to or from loopback only if it has no peers, because peers would be unable to reach it.
 * @returns the new peer URL, which etcd listens on after a restart, or undefined if nothing changed
 */
export async function migratePeerUrl (options: MigrateOptions): Promise<string | undefined> {
  const { peerHost, callOptions } = options
  const port = Number(new URL(options.peerUrl).port)
  const oldHost = urlHost(options.peerUrl)
  const isAddressGone = !isLocalAddress(oldHost)
  if (!isAddressGone && (isLoopback(peerHost) || !isLoopback(oldHost))) return undefined
  if (!isAddressGone && port !== PEER_PORT && await preferPort(PEER_PORT) !== PEER_PORT) return undefined

  const peerUrl = formatUrl('https', peerHost, isAddressGone ? port : PEER_PORT)
  const endpoint = await options.connect()
  try {
    const member = await fetchEndpointMember(endpoint, callOptions)
    const staysReachable = member?.isOnlyMember === true || (isAddressGone && !isLoopback(peerHost))
    if (member === undefined || !staysReachable) return undefined
    return await ensurePeerUrl(endpoint, peerUrl, callOptions) ? peerUrl : undefined
  } finally {
    endpoint.close()
  }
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
  return member && { id: member.ID, peerUrl: member.peerURLs[0], isOnlyMember: members.length === 1 }
}
