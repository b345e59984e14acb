/** Keeps the embedded member's peer URL in the membership true when other hosts reach this one at a new address. */
import type { CallOptions } from '../../admission/ports.ts'
import { preferPort } from '../../lib/free-port.ts'
import { urlHost, isLoopback, isLocalAddress, formatUrl } from '../../lib/net.ts'
import type { Endpoint } from '../client/endpoint.ts'
import { PEER_PORT } from './identity.ts'

interface ListedMember {
  readonly id: string
  readonly peerUrl: string | undefined
  readonly isAlone: boolean
}

interface MoveOptions {
  /** As recorded at the last start. */
  readonly peerUrl: string
  /** Where other members reach this host now. */
  readonly peerHost: string
  readonly connect: () => Promise<Endpoint>
  /** For each call. `timeoutMs` is in milliseconds. */
  readonly call: CallOptions
}

/**
 * Puts the host's present address into the membership: when the address that is there is gone, and when other hosts are
 * to reach a member that was begun on loopback, as by a first `npm start`. Other members on loopback could not follow
 * it.
 * @returns the new peer URL, at which etcd listens after a restart; undefined when nothing has changed
 */
export async function migratePeerUrl (options: MoveOptions): Promise<string | undefined> {
  const { peerHost, call } = options
  const port = Number(new URL(options.peerUrl).port)
  const oldHost = urlHost(options.peerUrl)
  const isLost = !isLocalAddress(oldHost)
  if (!isLost && (isLoopback(peerHost) || !isLoopback(oldHost))) return undefined
  if (!isLost && port !== PEER_PORT && await preferPort(PEER_PORT) !== PEER_PORT) return undefined

  const peerUrl = formatUrl('https', peerHost, isLost ? port : PEER_PORT)
  const endpoint = await options.connect()
  try {
    const own = await readOwn(endpoint, call)
    const canOthersFollow = own?.isAlone === true || (isLost && !isLoopback(peerHost))
    if (own === undefined || !canOthersFollow) return undefined
    return await ensurePeerUrl(endpoint, peerUrl, call) ? peerUrl : undefined
  } finally {
    endpoint.close()
  }
}

/**
 * Puts the peer URL of the member behind the endpoint into the membership, unless it is there.
 * @returns whether it is there now
 */
export async function ensurePeerUrl (endpoint: Endpoint, peerUrl: string, call: CallOptions): Promise<boolean> {
  const own = await readOwn(endpoint, call)
  if (own === undefined || own.peerUrl === peerUrl) return own !== undefined
  await endpoint.unary('Cluster.MemberUpdate', { ID: own.id, peerURLs: [peerUrl] }, call)
  // The update may have happened although its answer was lost.
  return (await readOwn(endpoint, call))?.peerUrl === peerUrl
}

/** The member behind the endpoint, as the membership has it; undefined when it does not say. */
async function readOwn (endpoint: Endpoint, call: CallOptions): Promise<ListedMember | undefined> {
  const list = await endpoint.unary('Cluster.MemberList', { linearizable: true }, call)
  if (!list.ok) return undefined
  const { header, members } = list.value
  const own = members.find(({ ID }) => ID === header.member_id)
  return own && { id: own.ID, peerUrl: own.peerURLs[0], isAlone: members.length === 1 }
}
