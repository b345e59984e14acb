/** TLS settings for the API server, and for connections to etcd and to the API. */
import { constants, X509Certificate } from 'node:crypto'
import type { Server as HttpServer } from 'node:http'
import { isIP } from 'node:net'
import { checkServerIdentity, createSecureContext, DEFAULT_CIPHERS, Server } from 'node:tls'
import type { DetailedPeerCertificate, PeerCertificate, SecureContext, TlsOptions, TLSSocket } from 'node:tls'
import { normalizeHost } from '../lib/net.ts'
import type { CertifiedKey } from './certificates.ts'
import { hasSupportedKey } from './key-types.ts'

/** The cipher suites that k0s allows: only ones with forward secrecy and authenticated encryption. */
const CIPHERS = [
  'TLS_AES_128_GCM_SHA256', 'TLS_AES_256_GCM_SHA384', 'TLS_CHACHA20_POLY1305_SHA256',
  'ECDHE-ECDSA-AES128-GCM-SHA256', 'ECDHE-RSA-AES128-GCM-SHA256',
  'ECDHE-ECDSA-AES256-GCM-SHA384', 'ECDHE-RSA-AES256-GCM-SHA384',
  'ECDHE-ECDSA-CHACHA20-POLY1305', 'ECDHE-RSA-CHACHA20-POLY1305'
].join(':')

/**
 * Returns the API server's TLS options. HTTP/2 is disabled: long polling gains nothing from it, and it has a large
 * attack surface. So is renegotiation, which would escape the limit on the size of a handshake.
 */
export function serverTlsOptions ({ cert, key }: CertifiedKey): TlsOptions {
  const secureOptions = constants.SSL_OP_NO_RENEGOTIATION
  return { cert, key, minVersion: 'TLSv1.2', ciphers: CIPHERS, ALPNProtocols: ['http/1.1'], secureOptions }
}

/**
 * Replaces the server's certificate for new connections. Open connections are unaffected.
 * @throws Error if the certificate and key are not a valid pair
 */
export function replaceCertificate (server: HttpServer, pair: CertifiedKey): void {
  if (server instanceof Server) server.setSecureContext(serverTlsOptions(pair))
}

/** PEM-encoded client credentials. Without `ca`, Node's built-in roots are trusted. */
export interface ClientCredentials {
  readonly ca?: string | Buffer | undefined
  readonly cert?: string | Buffer | undefined
  readonly key?: string | Buffer | undefined
}

/**
 * Creates a client TLS context that trusts what Go's clients, such as etcdctl, trust.
 * @throws Error if the certificate or key is invalid
 */
export function clientContext ({ ca, cert, key }: ClientCredentials): SecureContext {
  return createSecureContext({
    // Go treats every certificate in the bundle as a trust anchor. By default, OpenSSL requires a self-signed root.
    allowPartialTrustChain: true,
    // Go accepts RSA-1024 keys. So does OpenSSL at security level 1, which was Node's default before version 24.
    ciphers: `${DEFAULT_CIPHERS}:@SECLEVEL=1`,
    ...ca === undefined ? {} : { ca },
    ...cert === undefined || key === undefined ? {} : { cert, key }
  })
}

/** Checks that a certificate is valid for a host. Like Go, and unlike Node's default check, ignores the common name. */
export function checkHostName (host: string, cert: PeerCertificate): Error | undefined {
  return checkServerIdentity(normalizeHost(host), { ...cert, subject: { ...cert.subject, CN: '' } })
}

/**
 * Returns the connection options that verify a server's identity as Go does.
 * @param host a name, or an address without brackets
 */
export function expectHost (host: string): { servername: string, checkServerIdentity: typeof checkServerIdentity } {
  const name = normalizeHost(host)
  return {
    // An IP address must not be sent as the server name (RFC 6066, section 3).
    servername: isIP(name) === 0 ? name : '',
    checkServerIdentity: (_servername, cert) => checkHostName(name, cert)
  }
}

/** Reports whether an etcd server is authentic. Call it after a handshake with `rejectUnauthorized: false`. */
export async function isTrustedServer (socket: TLSSocket, host: string, { ca }: ClientCredentials): Promise<boolean> {
  // OpenSSL accepts RSA keys slightly below Go's minimum, and weak curves such as P-192.
  if (socket.authorized) return !socket.destroyed && listPeerChain(socket).every(hasSupportedKey)
  if (ca === undefined || socket.destroyed) return false
  const { raw } = socket.getPeerCertificate()
  // Loaded on demand: it is rarely needed, and the ASN.1 libraries would slow down every command's startup.
  const { verifyLikeGo } = await import('./verify.ts')
  return verifyLikeGo(raw, host, ca.toString())
}

/** Reports whether the CA signed the server's chain. This explains a failed verification, and does not replace it. */
export async function serverChainsToCa (socket: TLSSocket, { ca }: ClientCredentials): Promise<boolean> {
  if (ca === undefined || socket.destroyed) return false
  const chain = listPeerChain(socket).join('')
  const { chainsTo } = await import('./authority.ts')
  return chainsTo(chain, ca.toString())
}

/** Returns the server's certificate, followed by its issuers up to the trust anchor. */
function listPeerChain (socket: TLSSocket): X509Certificate[] {
  const chain = new Set<DetailedPeerCertificate>()
  // The list ends with a missing issuer, or with a root that is its own issuer.
  let link = socket.getPeerCertificate(true) as DetailedPeerCertificate | undefined
  for (; link?.raw !== undefined && !chain.has(link); link = link.issuerCertificate) chain.add(link)
  return [...chain].map(({ raw }) => new X509Certificate(raw))
}
