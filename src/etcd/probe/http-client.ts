/**
 * An HTTP client for etcd's peer port, and for the metrics on its client port. Requests to the peer port need no
 * quorum, client URL or login (etcd 3.4 to 3.7).
 */
import http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import { BOOLEAN, jsonParser, STRINGS, UINT64 } from '../../lib/json.ts'
import { urlHost } from '../../lib/net.ts'
import { checkHostName, clientContext, expectHost, isTrustedServer } from '../../pki/tls.ts'
import { renewalTimeMs } from '../../pki/validity.ts'
import type { Validity } from '../../pki/validity.ts'

export interface PeerCredentials {
  /** The PEM CA bundle that members use to verify each other. */
  readonly ca?: string | Buffer | undefined
  /** The PEM client certificate. Without it, a peer port that uses TLS aborts the handshake. */
  readonly cert?: string | Buffer | undefined
  readonly key?: string | Buffer | undefined
}

/**
 * The outcome of a request. `unidentified` means that a server is listening, but aborted the TLS handshake because it
 * did not accept our client certificate. undefined means that there was no response.
 */
export type EtcdHttpResult = EtcdHttpResponse | 'unidentified' | undefined

interface EtcdHttpResponse extends ServerCertificate {
  readonly status: number
  readonly text: string
  /** The hexadecimal X-Etcd-Cluster-ID header. Empty if it is missing or malformed. */
  readonly clusterId: string
  readonly date: string
}

interface ServerCertificate {
  /** The DER-encoded certificate. Undefined over plain HTTP. */
  readonly cert: Buffer | undefined
  readonly validity?: Validity | undefined
  /** Set if other members would reject the certificate. Completes the sentence "its certificate ...". */
  readonly tlsError: string | undefined
  /** Whether the cause of `tlsError` is that the certificate does not chain to the configured CA. */
  readonly hasUnknownCa: boolean
}

interface Connection {
  readonly certificate: ServerCertificate
  /** The time of the first response, on the `performance.now()` clock. */
  readonly openedAtMs: number
}

export interface EtcdHttpClient {
  /** Sends a GET request for a path such as `/version`. Never rejects. */
  get: (baseUrl: string, path: string, timeoutMs: number) => Promise<EtcdHttpResult>
  /** Sends a POST request. Never rejects. */
  post: (baseUrl: string, path: string, body: Buffer, timeoutMs: number) => Promise<EtcdHttpResult>
  /**
   * Uses new credentials for future connections.
   * @throws Error if the certificate or key is invalid
   */
  renew: (credentials: PeerCredentials) => void
  close: () => void
}

/** The largest expected response is `/metrics`, at about 100 kB. A server that sends far more is not etcd. */
const MAX_RESPONSE_LENGTH = 1024 * 1024
const MAX_CONNECTION_AGE_MS = 5 * 60_000
/** Replaces {@link MAX_CONNECTION_AGE_MS} while the server's certificate is due for renewal. */
const DUE_CONNECTION_AGE_MS = 3_000

/** Inspecting a certificate costs more than a request, so it is done once per connection. */
const connections = new WeakMap<Socket, Connection>()

/**
 * Creates an HTTP client with keep-alive connections. An untrusted server certificate does not fail a request, so
 * callers that need an authenticated response must check `tlsError`.
 * @throws Error if the certificate or key is invalid
 */
export function createEtcdHttpClient (initialCredentials: PeerCredentials): EtcdHttpClient {
  let credentials = initialCredentials
  const httpAgent = new http.Agent({ keepAlive: true, maxSockets: 2 })
  const httpsAgent = new https.Agent({
    keepAlive: true,
    maxSockets: 2,
    // A member with an invalid certificate is still alive. The problem is reported in `tlsError`.
    rejectUnauthorized: false,
    // The server does not present its certificate in a resumed TLS session.
    maxCachedSessions: 0,
    // Node 24.24 never reuses a connection if its request, rather than the agent, sets this option.
    checkServerIdentity: checkHostName,
    // The context is reused, because an unstarted member is dialed several times per second.
    secureContext: clientContext(credentials)
  })
  async function request (
    baseUrl: string, path: string, body: Buffer | undefined, timeoutMs: number
  ): Promise<EtcdHttpResult> {
    if (!/^https?:/.test(baseUrl) || !URL.canParse(path, baseUrl)) return undefined
    // Use only the origin, because http.request throws on user info with invalid percent-encoding.
    const url = new URL(path, new URL(baseUrl).origin)
    return send(url, url.protocol === 'https:' ? httpsAgent : httpAgent, credentials, body, timeoutMs)
  }
  return {
    get: async (baseUrl, path, timeoutMs) => request(baseUrl, path, undefined, timeoutMs),
    post: request,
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
  url: URL, agent: http.Agent, credentials: PeerCredentials, body: Buffer | undefined, timeoutMs: number
): Promise<EtcdHttpResult> {
  return new Promise(resolve => {
    const method = body === undefined ? 'GET' : 'POST'
    const request = url.protocol === 'https:'
      ? https.request(url, { method, agent, servername: expectHost(urlHost(url)).servername })
      : http.request(url, { method, agent })
    request.end(body)
    // The timeout covers the whole request, because the kernel accepts connections even if etcd hangs.
    const timer = setTimeout(() => settle(undefined), timeoutMs)
    function settle (result: EtcdHttpResult): void {
      clearTimeout(timer)
      resolve(result)
      if (result === undefined) request.destroy()
    }
    request.on('error', error => settle(isTlsAlert(error) ? 'unidentified' : undefined))
    // Probes never reject, so a response that cannot be read counts as no response.
    request.on('response', response => { readResponse(response).catch(() => settle(undefined)) })
    async function readResponse (response: http.IncomingMessage): Promise<void> {
      const { statusCode: status = 0, headers } = response
      const clusterId = /^[0-9a-f]{1,16}$/i.exec(String(headers['x-etcd-cluster-id']))?.[0] ?? ''
      const { socket } = response
      const connection = connections.get(socket) ??
        { certificate: await inspectCertificate(socket, url, credentials), openedAtMs: performance.now() }
      connections.set(socket, connection)
      if (mayBeOutdated(connection)) request.shouldKeepAlive = false
      const { certificate } = connection
      let text = ''
      response.setEncoding('utf8').on('data', (chunk: string) => {
        text += chunk
        if (text.length > MAX_RESPONSE_LENGTH) settle(undefined)
      })
      response.on('end', () => settle({ status, text, clusterId, date: headers.date ?? '', ...certificate }))
    }
  })
}

async function inspectCertificate (socket: Socket, url: URL, credentials: PeerCredentials): Promise<ServerCertificate> {
  if (!(socket instanceof TLSSocket)) return { cert: undefined, tlsError: undefined, hasUnknownCa: false }
  const { raw: cert, valid_from: validFrom, valid_to: validTo } = socket.getPeerCertificate()
  const [notBeforeMs, notAfterMs] = [Date.parse(validFrom), Date.parse(validTo)]
  const validity = Number.isNaN(notBeforeMs + notAfterMs) ? undefined : { notBeforeMs, notAfterMs }
  const isTrusted = await isTrustedServer(socket, urlHost(url), credentials)
  if (isTrusted) return { cert, validity, tlsError: undefined, hasUnknownCa: false }
  const defect = describeDefect(String(socket.authorizationError), url.hostname)
  return { cert, validity, tlsError: defect ?? 'is signed by an unknown CA', hasUnknownCa: defect === undefined }
}

/** Reports whether to reconnect for the next request. A renewed certificate is presented only on a new connection. */
function mayBeOutdated ({ certificate: { validity, tlsError }, openedAtMs }: Connection): boolean {
  if (tlsError !== undefined) return true
  if (validity === undefined) return false
  const maxAgeMs = Date.now() >= renewalTimeMs(validity) ? DUE_CONNECTION_AGE_MS : MAX_CONNECTION_AGE_MS
  return performance.now() - openedAtMs >= maxAgeMs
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

/** Fetches a member's local view of the membership. Returns undefined if there is no valid response. Never rejects. */
export async function fetchPeerMembers (
  httpClient: EtcdHttpClient,
  peerUrl: string,
  timeoutMs: number
): Promise<PeerMembers | undefined> {
  const result = await httpClient.get(peerUrl, '/members', timeoutMs)
  if (typeof result !== 'object' || result.status !== 200 || result.clusterId === '') return undefined
  // Quote the 64-bit IDs, which JSON.parse would round.
  const members = parseMembers(result.text.replace(/"id":(\d+)/g, '"id":"$1"'))
  return members === undefined ? undefined : { clusterId: result.clusterId, members: members ?? [] }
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
