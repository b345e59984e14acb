/** Requests to an etcd's peer port, which needs no quorum, no client URL and no user (etcd 3.4 to 3.7). */
import http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import { urlHost } from '../../lib/net.ts'
import { BOOLEAN, jsonParser, STRINGS, UINT64 } from '../../lib/json.ts'
import { clientContext, expectHost, isTrustedServer } from '../../pki/tls.ts'

export interface PeerCredentials {
  /** PEM; checks the certificates of the members, as they check each other's. */
  readonly ca?: string | Buffer | undefined
  /** PEM; without it a peer port with TLS ends the handshake instead of answering. */
  readonly cert?: string | Buffer | undefined
  readonly key?: string | Buffer | undefined
}

/** undefined: nobody answers. opaque: somebody does, but ends the handshake because we have no accepted certificate. */
export type EtcdHttpResult = EtcdHttpResponse | 'unidentified' | undefined

interface EtcdHttpResponse extends ShownCertificate {
  readonly status: number
  readonly text: string
  /** Hexadecimal; empty when the header is missing. */
  readonly clusterId: string
  readonly date: string
}

interface ShownCertificate {
  /** DER; undefined over plain http. */
  readonly cert: Buffer | undefined
  /** What is wrong with it, as the end of "its certificate …"; undefined when the other members would accept it. */
  readonly tlsError: string | undefined
}

export interface EtcdHttpClient {
  /** @param path such as `/version`; never rejects */
  get: (peerUrl: string, path: string, timeoutMs: number) => Promise<EtcdHttpResult>
  /** As `get`. */
  post: (peerUrl: string, path: string, body: Buffer, timeoutMs: number) => Promise<EtcdHttpResult>
  /** @throws Error when the certificate or key is invalid */
  renew: (credentials: PeerCredentials) => void
  close: () => void
}

/** The longest answers wanted here, etcd's metrics, have some 100 kB. A server that sends much more is not etcd. */
const MAX_ANSWER = 1024 * 1024

export function createEtcdHttpClient (initial: PeerCredentials): EtcdHttpClient {
  let credentials = initial
  const plain = new http.Agent({ keepAlive: true, maxSockets: 2 })
  const tls = new https.Agent({
    keepAlive: true,
    maxSockets: 2,
    // A member with a bad certificate is alive too; the answer says what is wrong with it.
    rejectUnauthorized: false,
    // A resumed TLS session shows no certificate.
    maxCachedSessions: 0,
    // Created once: an unstarted member is dialled ten times a second.
    secureContext: clientContext(credentials)
  })
  async function ask (
    peerUrl: string, path: string, body: Buffer | undefined, timeoutMs: number
  ): Promise<EtcdHttpResult> {
    if (!/^https?:/.test(peerUrl) || !URL.canParse(path, peerUrl)) return undefined
    // The origin drops any user info, on which http.request throws if it is not valid percent-encoding.
    const url = new URL(path, new URL(peerUrl).origin)
    return send(url, url.protocol === 'https:' ? tls : plain, credentials, body, timeoutMs)
  }
  return {
    get: async (peerUrl, path, timeoutMs) => ask(peerUrl, path, undefined, timeoutMs),
    post: ask,
    renew (renewed) {
      tls.options.secureContext = clientContext(renewed)
      credentials = renewed
    },
    close () {
      plain.destroy()
      tls.destroy()
    }
  }
}

function send (
  url: URL, agent: http.Agent, credentials: PeerCredentials, body: Buffer | undefined, timeoutMs: number
): Promise<EtcdHttpResult> {
  return new Promise(resolve => {
    const method = body === undefined ? 'GET' : 'POST'
    const request = url.protocol === 'https:'
      ? https.request(url, { method, agent, ...expectHost(urlHost(url)) })
      : http.request(url, { method, agent })
    request.end(body)
    // The kernel accepts connections even for an etcd that hangs.
    const timer = setTimeout(() => settle(undefined), timeoutMs)
    function settle (answer: EtcdHttpResult): void {
      clearTimeout(timer)
      resolve(answer)
      if (answer === undefined) request.destroy()
    }
    request.on('error', error => settle(isAlert(error) ? 'unidentified' : undefined))
    request.on('response', response => { read(response).catch(() => settle(undefined)) })
    async function read (response: http.IncomingMessage): Promise<void> {
      const { statusCode: status = 0, headers } = response
      const clusterId = /^[0-9a-f]{1,16}$/i.exec(String(headers['x-etcd-cluster-id']))?.[0] ?? ''
      const shown = await shownCertificate(response.socket, url, credentials)
      // A renewed certificate is only shown on a new connection.
      if (shown.tlsError !== undefined) request.shouldKeepAlive = false
      let text = ''
      response.setEncoding('utf8').on('data', (chunk: string) => {
        text += chunk
        if (text.length > MAX_ANSWER) settle(undefined)
      })
      response.on('end', () => settle({ status, text, clusterId, date: headers.date ?? '', ...shown }))
    }
  })
}

async function shownCertificate (socket: Socket, url: URL, credentials: PeerCredentials): Promise<ShownCertificate> {
  if (!(socket instanceof TLSSocket)) return { cert: undefined, tlsError: undefined }
  const { raw: cert } = socket.getPeerCertificate()
  const isTrusted = await isTrustedServer(socket, urlHost(url), credentials)
  return { cert, tlsError: isTrusted ? undefined : whyDistrusted(String(socket.authorizationError), url.hostname) }
}

export interface PeerMember {
  /** Decimal. */
  readonly id: string
  readonly peerURLs: readonly string[]
  /** Missing until the member has started. */
  readonly clientURLs?: readonly string[]
  readonly isLearner?: boolean
}

export interface PeerMembers {
  /** Hexadecimal. */
  readonly clusterId: string
  readonly members: readonly PeerMember[]
}

const parseMembers = jsonParser({
  anyOf: [
    // Until etcd has applied the first entries of its log.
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

/** @returns the cluster as a member knows it; undefined when it does not say. Never rejects. */
export async function fetchPeerMembers (
  peerPorts: EtcdHttpClient,
  peerUrl: string,
  timeoutMs: number
): Promise<PeerMembers | undefined> {
  const answer = await peerPorts.get(peerUrl, '/members', timeoutMs)
  if (answer === undefined || answer === 'unidentified' || answer.status !== 200 || answer.clusterId === '') return undefined
  // The IDs are 64-bit numbers, too large for JavaScript's.
  const members = parseMembers(answer.text.replace(/"id":(\d+)/g, '"id":"$1"'))
  return members === undefined ? undefined : { clusterId: answer.clusterId, members: members ?? [] }
}

export const UNKNOWN_CA_ERROR = 'is from another CA'

/** @param code from OpenSSL's verification, or from Node's check of the names */
function whyDistrusted (code: string, host: string): string {
  switch (code) {
    case 'ERR_TLS_CERT_ALTNAME_INVALID': return `does not name ${host}: replace it with one that does`
    case 'CERT_HAS_EXPIRED': return 'has expired: renew it'
    case 'CERT_NOT_YET_VALID': return 'is not valid yet: check the clocks'
    case 'INVALID_PURPOSE': return 'is not for servers (extendedKeyUsage=serverAuth)'
    default: return UNKNOWN_CA_ERROR
  }
}

/** Whether the other side sent a TLS alert, which OpenSSL names in the error's code or text. */
function isAlert (error: NodeJS.ErrnoException): boolean {
  return error.code?.includes('ALERT') === true || / alert /.test(error.message)
}
