/** Queries other members at their peer ports, which respond even without quorum. */
import type { PortTls } from '../../etcd/flags.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { systemClock } from '../../lib/clock.ts'
import type { Message } from '../../lib/message.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { JoinError } from '../errors.ts'

/** An etcd that is stopping closes a connection too, but does not accept the next one. */
const REJECTION_CONFIRM_MS = 500

/** One list of peer URLs per member. */
export type PeerUrlLists = ReadonlyArray<readonly string[]>

/** Creates an HTTP client that authenticates with the member's peer certificate. The caller must close it. */
export async function createPeerClient (peerTls: PortTls): Promise<EtcdHttpClient> {
  const [ca, cert, key] = await Promise.all([peerTls.ca, peerTls.cert, peerTls.key].map(async path => {
    return path === undefined ? undefined : readTextFile(path)
  }))
  return createEtcdHttpClient({ ca, cert, key })
}

/** Runs `operation` with a peer client, and closes the client afterward. */
export async function withPeerClient<T> (
  peerTls: PortTls, operation: (client: EtcdHttpClient) => Promise<T>
): Promise<T> {
  const client = await createPeerClient(peerTls)
  try {
    return await operation(client)
  } finally {
    client.close()
  }
}

/**
 * Checks for certificate problems, which etcd reports only as "cannot fetch cluster info".
 * @throws JoinError if TLS fails at every URL. etcd needs a response from only one peer.
 */
export async function checkPeerTls (peerTls: PortTls, peerUrls: readonly string[]): Promise<void> {
  const errors = await withPeerClient(peerTls, async client => {
    return Promise.all(peerUrls.map(async url => findTlsError(client, peerTls, url)))
  })
  if (errors[0] !== undefined && !errors.includes(undefined)) throw errors[0]
}

async function findTlsError (client: EtcdHttpClient, peerTls: PortTls, url: string): Promise<JoinError | undefined> {
  const response = await client.get(url, '/version', PROBE_TIMEOUT_MS)
  if (response === 'unidentified') {
    return new JoinError('CertificateRejected', `cannot join: ${url} rejected this member's certificate ` +
      `(${peerTls.cert ?? 'none configured'})`,
    { hint: 'Use a certificate that the cluster\'s CA issued for this host' })
  }
  if (response?.isVerified !== false || response.tlsError === undefined) return undefined
  return new JoinError('PeerUntrusted', `cannot verify ${url} against ${peerTls.ca ?? 'the system CAs'}: ` +
    `its certificate ${response.tlsError}`)
}

/**
 * Explains that a member rejects this host at all of its peer URLs, if it does. etcd compares a certificate with the
 * connection's source address and with its revocation list only after the handshake, and then closes the connection.
 */
export async function findRejection (client: EtcdHttpClient, urls: readonly string[]): Promise<Message | undefined> {
  async function rejectsEverywhere (): Promise<boolean> {
    const results = await Promise.all(urls.map(async url => hangsUp(client, url)))
    return results.length > 0 && !results.includes(false)
  }
  if (!await rejectsEverywhere()) return undefined
  await systemClock.sleep(REJECTION_CONFIRM_MS)
  if (!await rejectsEverywhere()) return undefined
  return {
    summary: `the member at ${urls.join(' or ')} rejects this host: it accepts the connection, and then closes it`,
    evidence: ['etcd does that if a certificate is revoked, or lacks the source address, as behind source NAT'],
    hint: 'Exempt this host\'s connections to the members from masquerading, so that they come from its peer URL\'s ' +
      'address'
  }
}

async function hangsUp (client: EtcdHttpClient, url: string): Promise<boolean> {
  if (!url.startsWith('https:')) return false
  let hasHungUp = false
  await client.get(url, '/version', PROBE_TIMEOUT_MS, { onHangUp: () => { hasHungUp = true } })
  return hasHungUp
}
