/**
 * Probes etcd's check of a peer's source address. After the TLS handshake, a peer port closes the connection unless the
 * client's certificate has the source address, or a name that the server resolves to it (`checkCertSAN` in etcd's
 * client/pkg/transport). The check needs no quorum.
 */
import { once } from 'node:events'
import { connect as connectTcp, isIP } from 'node:net'
import { connect } from 'node:tls'
import { hasErrorCode } from '../../lib/errors.ts'
import { urlHost, urlPort } from '../../lib/net.ts'
import { clientContext, expectHost, isTrustedServer } from '../../pki/tls.ts'
import type { ClientCredentials } from '../../pki/tls.ts'

/** `unknown` covers silence, an unverified server, and a certificate that is refused for another reason. */
type SourceCheck = 'accepted' | 'rejected' | 'unknown'

/**
 * Reports whether a verified peer accepts a certificate from an address of this host. Never rejects.
 * @param localAddress defaults to the address that the kernel selects, which is the one that etcd connects from
 */
export async function probeSourceCheck (
  peerUrl: string, credentials: ClientCredentials, timeoutMs: number, localAddress?: string
): Promise<SourceCheck> {
  if (!peerUrl.startsWith('https:') || !URL.canParse(peerUrl)) return 'unknown'
  const host = urlHost(peerUrl)
  const signal = AbortSignal.timeout(timeoutMs)
  const source = localAddress === undefined ? {} : { localAddress, family: isIP(localAddress) }
  const tcp = connectTcp({ host, port: urlPort(peerUrl), ...source }).on('error', () => undefined)
  try {
    await once(tcp, 'connect', { signal })
    const secureContext = clientContext(credentials)
    const socket = connect({ socket: tcp, secureContext, rejectUnauthorized: false, ...expectHost(host) })
    const outcome = new Promise<SourceCheck>(resolve => {
      socket.once('data', () => { resolve('accepted') })
      socket.once('end', () => { resolve('rejected') })
      // An expired or untrusted certificate causes a TLS alert instead.
      socket.on('error', error => { resolve(hasErrorCode(error, 'ECONNRESET', 'EPIPE') ? 'rejected' : 'unknown') })
      signal.addEventListener('abort', () => { resolve('unknown') })
    })
    await once(socket, 'secureConnect', { signal })
    if (!await isTrustedServer(socket, host, credentials)) return 'unknown'
    socket.write('GET /version HTTP/1.0\r\n\r\n')
    return await outcome
  } catch {
    return 'unknown' // The peer is unreachable from this address, or the credentials are corrupt.
  } finally {
    tcp.destroy()
  }
}
