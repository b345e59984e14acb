/**
 * An HTTP client for etcd's peer port, and for the metrics on its client port. Requests to the peer port need no
 * quorum, client URL or login (etcd 3.4 to 3.7).
 */
import { X509Certificate } from 'node:crypto'
import http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import { hasErrorCode } from '../../lib/errors.ts'
import { BOOLEAN, jsonParser, STRINGS, UINT64 } from '../../lib/json.ts'
import { parseSocketUrl, urlHost } from '../../lib/net.ts'
import { enforceResponseBudget } from '../../lib/response-budget.ts'
import { checkHostName, clientContext, expectHost, serverChainsToCa, isTrustedServer } from '../../pki/tls.ts'
import type { ClientCredentials } from '../../pki/tls.ts'
import { renewalTimeMs } from '../../pki/validity.ts'
import type { Validity } from '../../pki/validity.ts'

/** Without a client certificate, a peer port that uses TLS aborts the handshake. */
export type PeerCredentials = ClientCredentials

/**
 * The outcome of a request. `unidentified` means that an unverified server is listening, but aborted the TLS handshake
 * because it did not accept our client certificate. undefined means that there was no response.
 */
export type EtcdHttpResult = VerifiedResponse | UnverifiedResponse | 'unidentified' | undefined

type VerifiedResponse = VerifiedServer & Payload
/** Any host on the network could have sent the payload. */
type UnverifiedResponse = UnverifiedServer & { readonly unverified: Payload }

export interface Payload {
  readonly status: number
  readonly text: string
  /** The hexadecimal X-Etcd-Cluster-ID header. Empty if it is missing or malformed. */
  readonly clusterId: string
  readonly date: string
  readonly contentType?: string | undefined
}

/** A server whose certificate chains to the configured CA, is within its validity period, and names the host. */
interface VerifiedServer {
  readonly isVerified: true
  /** The DER-encoded certificate. */
  readonly cert?: Buffer
  readonly validity: Validity | undefined
}

interface UnverifiedServer {
  readonly isVerified: false
  /** The DER-encoded certificate. Undefined over plain HTTP. */
  readonly cert: Buffer | undefined
  readonly validity?: Validity | undefined
  /** Why verification failed. Completes the sentence "its certificate ...". Undefined over plain HTTP. */
  readonly tlsError: string | undefined
  /** Whether the cause of `tlsError` is that the certificate does not chain to the configured CA. */
  readonly hasUnknownCa: boolean
}

interface Connection {
  readonly server: VerifiedServer | UnverifiedServer
  /** The time of the first response, on the `performance.now()` clock. */
  readonly openedAtMs: number
}

export interface RequestMode {
  /** Makes the timeout include the time to connect. */
  readonly isStrict?: boolean
}

interface GetOptions extends RequestMode {
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: Buffer
  /** Called after a new connection's TLS handshake. With TLS 1.3, the server may still reject this host. */
  readonly onHandshake?: (validity: Validity | undefined) => void
  /** Called if the server closes a new connection after the TLS handshake, without an alert or a response. */
  readonly onHangUp?: () => void
}

interface SendOptions extends GetOptions {
  readonly method: 'GET' | 'POST'
  readonly timeoutMs: number
  readonly socketPath?: string | undefined
}

/** `timeoutMs` bounds the TCP handshake, and then the response. The TLS handshake in between is allowed for. */
export interface EtcdHttpClient {
  /** Sends a GET request for a path such as `/version`. Never rejects. */
  get: (baseUrl: string, path: string, timeoutMs: number, options?: GetOptions) => Promise<EtcdHttpResult>
  /** Sends a POST request. Never rejects. */
  post: (baseUrl: string, path: string, body: Buffer, timeoutMs: number, mode?: RequestMode) => Promise<EtcdHttpResult>
  /**
   * Uses new credentials for future connections.
   * @throws Error if the certificate or key is invalid
   */
  renew: (credentials: PeerCredentials) => void
  close: () => void
}

/** Per host. Requests that overlap must not queue, because that would multiply the round trip to a distant member. */
const MAX_SOCKETS = 8
/** The round trips of a TLS 1.2 handshake. TLS 1.3 needs only one. */
const HANDSHAKE_ROUND_TRIPS = 2
const MAX_CONNECTION_AGE_MS = 5 * 60_000
/** Replaces {@link MAX_CONNECTION_AGE_MS} while the server's certificate is due for renewal. */
const DUE_CONNECTION_AGE_MS = 3_000
/** The subject and issuer of the certificates that etcd generates (`transport.SelfCert`, 3.4 to 3.7). */
const AUTO_TLS_NAME = 'O=etcd'

/** Inspecting a certificate costs more than a request, so it is done once per connection. */
const connections = new WeakMap<Socket, Connection>()

/**
 * Creates an HTTP client with keep-alive connections. An untrusted server certificate does not fail a request, but
 * yields an unverified response.
 * @param endpoints the configured endpoints. No other Unix socket is used, because a member can advertise any path.
 * @throws Error if the certificate or key is invalid
 */
export function createEtcdHttpClient (
  initialCredentials: PeerCredentials, endpoints: readonly string[] = []
): EtcdHttpClient {
  let credentials = initialCredentials
  const httpAgent = new http.Agent({ keepAlive: true, maxSockets: MAX_SOCKETS })
  const httpsAgent = new https.Agent({
    keepAlive: true,
    maxSockets: MAX_SOCKETS,
    // A member with an invalid certificate is still alive. The problem is reported in `tlsError`.
    rejectUnauthorized: false,
    // The server does not present its certificate in a resumed TLS session.
    maxCachedSessions: 0,
    // Node 24.24 never reuses a connection if its request, rather than the agent, sets this option.
    checkServerIdentity: checkHostName,
    // The context is reused, because an unstarted member is dialed several times per second.
    secureContext: clientContext(credentials)
  })
  async function request (baseUrl: string, path: string, options: SendOptions): Promise<EtcdHttpResult> {
    const socket = endpoints.includes(baseUrl) ? parseSocketUrl(baseUrl) : undefined
    const httpUrl = socket === undefined ? baseUrl : `https://${socket.host}`
    if (!/^https?:/.test(httpUrl) || !URL.canParse(path, httpUrl)) return undefined
    // Use only the origin, because http.request throws on user info with invalid percent-encoding.
    const url = new URL(path, new URL(httpUrl).origin)
    const agent = url.protocol === 'https:' ? httpsAgent : httpAgent
    return send(url, agent, credentials, { ...options, socketPath: socket?.path })
  }
  return {
    get: async (baseUrl, path, timeoutMs, options) => request(baseUrl, path, { ...options, method: 'GET', timeoutMs }),
    post: async (baseUrl, path, body, timeoutMs, mode) =>
      request(baseUrl, path, { ...mode, method: 'POST', timeoutMs, body }),
    renew (newCredentials) {
      httpsAgent.options.secureContext = clientContext(newCredentials)
      credentials = newCredentials
    },
    close () {
      httpAgent.destroy()
      httpsAgent.destroy()
    }
  }
}

function send (
  url: URL, agent: http.Agent, credentials: PeerCredentials, options: SendOptions
): Promise<EtcdHttpResult> {
  const { method, timeoutMs, headers, body, isStrict, onHandshake, onHangUp, socketPath } = options
  return new Promise(resolve => {
    const request = url.protocol === 'https:'
      ? https.request(url, { method, headers, agent, socketPath, servername: expectHost(urlHost(url)).servername })
      : http.request(url, { method, headers, agent })
    enforceResponseBudget(request)
    request.end(body)
    // The timeout covers the whole request, because the kernel accepts connections even if etcd hangs.
    let timer = setTimeout(() => settle(undefined), timeoutMs)
    const startedAtMs = performance.now()
    function onConnect (): void {
      const roundTripMs = performance.now() - startedAtMs
      clearTimeout(timer)
      timer = setTimeout(() => settle(undefined), HANDSHAKE_ROUND_TRIPS * roundTripMs + timeoutMs)
    }
    if (isStrict !== true) request.on('socket', socket => { if (socket.connecting) socket.once('connect', onConnect) })
    let isAwaitingFirstResponse = false
    request.on('socket', socket => {
      if (!(socket instanceof TLSSocket) || request.reusedSocket) return
      socket.once('secureConnect', () => {
        isAwaitingFirstResponse = true
        onHandshake?.(readValidity(socket))
      })
    })
    function settle (result: EtcdHttpResult): void {
      isAwaitingFirstResponse = false
      clearTimeout(timer)
      resolve(result)
      if (result === undefined) request.destroy()
    }
    request.on('error', error => {
      if (isAwaitingFirstResponse && hasErrorCode(error, 'ECONNRESET', 'EPIPE')) onHangUp?.()
      settle(isTlsAlert(error) ? 'unidentified' : undefined)
    })
    // Probes never reject, so a response that cannot be read counts as no response.
    request.on('response', response => { readResponse(response).catch(() => settle(undefined)) })
    async function readResponse (response: http.IncomingMessage): Promise<void> {
      const { statusCode: status = 0, headers: { date = '', 'x-etcd-cluster-id': clusterIdHeader } } = response
      const clusterId = /^[0-9a-f]{1,16}$/i.exec(String(clusterIdHeader))?.[0] ?? ''
      const { socket } = response
      const connection = connections.get(socket) ??
        { server: await inspectServer(socket, url, credentials), openedAtMs: performance.now() }
      connections.set(socket, connection)
      if (mayBeOutdated(connection)) request.shouldKeepAlive = false
      const { server } = connection
      let text = ''
      response.setEncoding('utf8').on('data', (chunk: string) => { text += chunk })
      response.on('end', () => {
        const payload = { status, text, clusterId, date, contentType: response.headers['content-type'] }
        settle(server.isVerified ? { ...server, ...payload } : { ...server, unverified: payload })
      })
    }
  })
}

async function inspectServer (socket: Socket, url: URL, credentials: PeerCredentials): Promise<Connection['server']> {
  if (!(socket instanceof TLSSocket)) {
    return { isVerified: false, cert: undefined, tlsError: undefined, hasUnknownCa: false }
  }
  const { raw: cert } = socket.getPeerCertificate()
  const validity = readValidity(socket)
  if (await isTrustedServer(socket, urlHost(url), credentials)) return { isVerified: true, cert, validity }
  const defect = describeDefect(String(socket.authorizationError), url.hostname)
  // OpenSSL reports only its last error, so an expired certificate may also be from an unknown CA.
  const hasUnknownCa = defect === undefined || !await serverChainsToCa(socket, credentials)
  const tlsError = hasUnknownCa ? 'is signed by an unknown CA' : defect
  return { isVerified: false, cert, validity, tlsError, hasUnknownCa }
}

/** Returns the validity period of a server's certificate, unless etcd generated it. No member checks such a one. */
function readValidity (socket: TLSSocket): Validity | undefined {
  const { raw, valid_from: validFrom, valid_to: validTo } = socket.getPeerCertificate()
  const notBeforeMs = Date.parse(validFrom)
  const notAfterMs = Date.parse(validTo)
  return Number.isNaN(notBeforeMs + notAfterMs) || isAutoTlsCertificate(raw) ? undefined : { notBeforeMs, notAfterMs }
}

/** Reports whether a certificate is one that etcd generates for --auto-tls and --peer-auto-tls. */
export function isAutoTlsCertificate (der: Buffer): boolean {
  const { subject, issuer } = new X509Certificate(der)
  return subject === AUTO_TLS_NAME && issuer === AUTO_TLS_NAME
}

/** Reports whether to reconnect for the next request. A renewed certificate is presented only on a new connection. */
function mayBeOutdated ({ server, openedAtMs }: Connection): boolean {
  if (!server.isVerified) return server.tlsError !== undefined
  const { validity } = server
  if (validity === undefined) return false
  const maxAgeMs = Date.now() >= renewalTimeMs(validity) ? DUE_CONNECTION_AGE_MS : MAX_CONNECTION_AGE_MS
  return performance.now() - openedAtMs >= maxAgeMs
}

/** Returns the payload of a response from a verified server. */
export function verifiedPayload (result: EtcdHttpResult): Payload | undefined {
  return typeof result === 'object' && result.isVerified ? result : undefined
}

/**
 * Returns the payload of a response that is as authentic as the cluster allows, and may therefore change state. Without
 * verification, that is the case only where etcd accepts any server too: at a plain HTTP URL, or on the peer ports of a
 * cluster that uses --peer-auto-tls or a CA that we were not given.
 * @param canVerify false only for the peer ports of a cluster in which no voter has ever been verified
 */
export function trustedPayload (result: EtcdHttpResult, canVerify = true): Payload | undefined {
  const isPlainHttp = typeof result === 'object' && !result.isVerified && result.tlsError === undefined
  return isPlainHttp || !canVerify ? unverifiedPayload(result) : verifiedPayload(result)
}

/** Returns the payload of a response from any server. It is not evidence, and must not change any state. */
export function unverifiedPayload (result: EtcdHttpResult): Payload | undefined {
  if (typeof result !== 'object') return undefined
  return result.isVerified ? result : result.unverified
}

export interface PeerMember {
  /** The member ID in decimal. */
  readonly id: string
  readonly peerURLs: readonly string[]
  /** Missing until the member has started. */
  readonly clientURLs?: readonly string[]
  readonly isLearner?: boolean
}

export interface PeerMembers {
  /** The cluster ID in hexadecimal. */
  readonly clusterId: string
  readonly members: readonly PeerMember[]
}

const parseMembers = jsonParser({
  anyOf: [
    // etcd returns null until it has applied its first log entries.
    { type: 'null' },
    {
      type: 'array',
      items: {
        type: 'object',
        properties: { id: UINT64, peerURLs: STRINGS, clientURLs: STRINGS, isLearner: BOOLEAN },
        required: ['id', 'peerURLs']
      }
    }
  ]
})

/**
 * Fetches a member's local view of the membership. Never rejects.
 * @returns undefined unless there is a valid response from a verified server, which rules out plain HTTP
 */
export async function fetchPeerMembers (
  httpClient: EtcdHttpClient, peerUrl: string, timeoutMs: number
): Promise<PeerMembers | undefined> {
  return toPeerMembers(verifiedPayload(await httpClient.get(peerUrl, '/members', timeoutMs)))
}

/**
 * Like {@link fetchPeerMembers}, but accepts a response from any server. Use it only to display progress, or in a
 * cluster whose members do not authenticate each other.
 */
export async function fetchUnverifiedMembers (
  httpClient: EtcdHttpClient, peerUrl: string, timeoutMs: number
): Promise<PeerMembers | undefined> {
  return toPeerMembers(unverifiedPayload(await httpClient.get(peerUrl, '/members', timeoutMs)))
}

/** Parses a response to `/members`. Returns undefined if it is missing or invalid. */
export function toPeerMembers (payload: Payload | undefined): PeerMembers | undefined {
  if (payload?.status !== 200 || payload.clusterId === '') return undefined
  // Quote the 64-bit IDs, which JSON.parse would round.
  const members = parseMembers(payload.text.replace(/"id":(\d+)/g, '"id":"$1"'))
  return members === undefined ? undefined : { clusterId: payload.clusterId, members: members ?? [] }
}

/** Describes an error code from OpenSSL's verification or Node's hostname check. Undefined for chain errors. */
function describeDefect (code: string, host: string): string | undefined {
  switch (code) {
    case 'ERR_TLS_CERT_ALTNAME_INVALID': return `is not valid for ${host} (reissue it for that host)`
    case 'CERT_HAS_EXPIRED': return 'has expired (renew it)'
    case 'CERT_NOT_YET_VALID': return 'is not yet valid (check the clocks)'
    case 'INVALID_PURPOSE': return 'is not valid for server authentication (it needs extendedKeyUsage=serverAuth)'
    default: return undefined
  }
}

/** Reports whether the server sent a TLS alert. OpenSSL names the alert in the error's code or message. */
function isTlsAlert (error: NodeJS.ErrnoException): boolean {
  return error.code?.includes('ALERT') === true || / alert /.test(error.message)
}
