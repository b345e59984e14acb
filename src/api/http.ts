/**
 * Sends a single HTTP request on a connection of its own, and does not follow redirects. Probes of etcd reuse their
 * connections instead; see src/etcd/probe/http-client.ts.
 */
import { once } from 'node:events'
import http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { PeerCertificate } from 'node:tls'
import { urlHost } from '../lib/net.ts'
import { clientContext, expectHost } from '../pki/tls.ts'

/** A typical response, with a member list and two CAs, is a few thousand characters long. */
const MAX_BODY_LENGTH = 1024 * 1024

export interface HttpRequest {
  /** Defaults to GET. */
  readonly method?: 'GET' | 'POST' | 'DELETE'
  readonly headers?: Readonly<Record<string, string>>
  /** The request body. */
  readonly json?: object | undefined
  /** Aborts the request, including the read of the response body. */
  readonly signal: AbortSignal
  /** A longer response body fails the request. In characters; defaults to 1 Mi. */
  readonly maxBodyLength?: number
  /** Disconnects once the response headers have arrived, which leaves `text` empty. */
  readonly skipBody?: boolean
  /** Fails the request if the connection, or the attempt to open it, is idle for this long. */
  readonly idleTimeoutMs?: number
  /** Called before the socket has connected. */
  readonly onSocket?: (socket: Socket) => void
}

export interface HttpResponse {
  readonly status: number
  readonly headers: http.IncomingHttpHeaders
  readonly text: string
  /** The certificate that the server presented. Empty without TLS. */
  readonly cert: Partial<PeerCertificate>
}

/** Sends a request to a server whose certificate chains to `ca` and names its host. Rejects if there is no response. */
export async function requestVerified (url: URL, ca: string | Buffer, options: HttpRequest): Promise<HttpResponse> {
  const tls = { secureContext: clientContext({ ca }), ...expectHost(urlHost(url)) }
  return send(https.request(url, { ...toNodeOptions(options), ...tls }), options)
}

/**
 * Sends an HTTPS request without verifying the server. Any host on the network can read the request and forge the
 * response. Rejects if there is no response.
 */
export async function requestUnverified (
  url: URL, options: Omit<HttpRequest, 'headers'>
): Promise<{ readonly unverified: HttpResponse }> {
  const request = https.request(url, { ...toNodeOptions(options), rejectUnauthorized: false })
  return { unverified: await send(request, options) }
}

/** Sends a plain HTTP request to a Unix socket. Rejects if there is no response. */
export async function requestSocket (socketPath: string, path: string, options: HttpRequest): Promise<HttpResponse> {
  return send(http.request({ ...toNodeOptions(options), socketPath, path }), options)
}

function toNodeOptions ({ method, headers, signal, idleTimeoutMs }: HttpRequest): http.RequestOptions {
  return { method, headers, signal, timeout: idleTimeoutMs, agent: false }
}

async function send (request: http.ClientRequest, options: HttpRequest): Promise<HttpResponse> {
  const { json, maxBodyLength = MAX_BODY_LENGTH, skipBody = false, onSocket } = options
  // An error after the headers also fails the read of the body.
  request.on('error', () => undefined)
  request.on('timeout', () => request.destroy(new Error('timed out')))
  if (onSocket !== undefined) request.on('socket', onSocket)
  if (json !== undefined) request.setHeader('content-type', 'application/json')
  request.end(json && JSON.stringify(json))
  try {
    const [response] = await once(request, 'response') as [http.IncomingMessage]
    const { statusCode: status = 0, headers, socket } = response
    const cert = socket instanceof TLSSocket ? socket.getPeerCertificate() : {}
    return { status, headers, cert, text: skipBody ? '' : await readText(response, maxBodyLength) }
  } finally {
    request.destroy()
  }
}

async function readText (response: http.IncomingMessage, maxLength: number): Promise<string> {
  let text = ''
  for await (const chunk of response.setEncoding('utf8')) {
    text += chunk as string
    if (text.length > maxLength) throw new Error('response is too large')
  }
  return text
}
