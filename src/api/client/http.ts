/**
 * Sends a single HTTP request on a connection of its own, and does not follow redirects. Probes of etcd reuse their
 * connections instead; see src/etcd/probe/http-client.ts.
 */
import { lookup } from 'node:dns'
import { once } from 'node:events'
import http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { PeerCertificate } from 'node:tls'
import { urlHost } from '../../lib/net.ts'
import { enforceResponseBudget } from '../../lib/response-budget.ts'
import { clientContext, expectHost } from '../../pki/tls.ts'

interface HttpRequest {
  /** Defaults to GET. */
  readonly method?: 'GET' | 'POST' | 'PUT' | 'DELETE'
  readonly headers?: Readonly<Record<string, string>>
  /** The IP address to connect to. The URL's host is still the server name, by which a load balancer may route. */
  readonly address?: string | undefined
  /** The request body. */
  readonly json?: object | undefined
  /** Aborts the request, including the read of the response body. */
  readonly signal: AbortSignal
  /** A longer response body fails the request. In characters. The response budget always applies. */
  readonly maxBodyLength?: number
  /** Disconnects once the response headers have arrived, which leaves `text` empty. */
  readonly skipBody?: boolean
  /** Fails the request unless its response is complete within this time. */
  readonly timeoutMs?: number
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
  const tls = { secureContext: clientContext({ ca }), rejectUnauthorized: true, ...expectHost(urlHost(url)) }
  return send(https.request(url, { ...toNodeOptions(options), ...tls }), options)
}

/**
 * Sends a request to any server whose certificate chains to `ca`, whichever host that names. Rejects if there is no
 * response.
 * @param serverName the name by which a load balancer may route
 */
export async function requestCertified (
  url: URL, ca: string, serverName: string, options: HttpRequest
): Promise<HttpResponse> {
  const identity = { ...expectHost(serverName), checkServerIdentity: () => undefined }
  const tls = { secureContext: clientContext({ ca }), rejectUnauthorized: true, ...identity }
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

function toNodeOptions ({ method, headers, signal, address }: HttpRequest): http.RequestOptions {
  const options = { method, headers, signal, agent: false }
  if (address === undefined) return options
  return { ...options, lookup: (_host, lookupOptions, callback) => { lookup(address, lookupOptions, callback) } }
}

async function send (request: http.ClientRequest, options: HttpRequest): Promise<HttpResponse> {
  const { json, maxBodyLength = Infinity, skipBody = false, timeoutMs, onSocket } = options
  // An error after the headers also fails the read of the body, but only with "aborted".
  let requestError: Error | undefined
  request.on('error', error => { requestError = error })
  const onTimeout = (): void => { request.destroy(new Error('timed out')) }
  const timer = timeoutMs === undefined ? undefined : setTimeout(onTimeout, timeoutMs)
  enforceResponseBudget(request)
  if (onSocket !== undefined) request.on('socket', onSocket)
  if (json !== undefined) request.setHeader('content-type', 'application/json')
  request.end(json && JSON.stringify(json))
  try {
    const [response] = await once(request, 'response') as [http.IncomingMessage]
    const { statusCode: status = 0, headers, socket } = response
    const cert = socket instanceof TLSSocket ? socket.getPeerCertificate() : {}
    return { status, headers, cert, text: skipBody ? '' : await readText(response, maxBodyLength) }
  } catch (error) {
    throw requestError ?? error
  } finally {
    clearTimeout(timer)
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
