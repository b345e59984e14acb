/** Distinguishes Lockkeeper from k0s's built-in join API. They share a certificate, so a handshake is not enough. */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { TLSSocket } from 'node:tls'
import type { PeerCertificate } from 'node:tls'
import { errorMessage } from '../lib/errors.ts'
import { urlHost } from '../lib/net.ts'
import type { Result } from '../lib/result.ts'
import { clientContext, expectHost } from '../pki/tls.ts'

/** The Server header of the health endpoints. */
export const SERVER_NAME = 'lockkeeper'
const TIMEOUT_MS = 2_000

export type Responder = 'lockkeeper' | 'k0s' | 'other'

export const FOREIGN_RESPONDER_MESSAGES = {
  k0s: 'the built-in k0s join API responded instead of Lockkeeper',
  other: 'another server responded instead of Lockkeeper'
} as const

export type ApiIdentity = Result<{
  responder: Responder
  /** The certificate that the API presented, in DER format. */
  cert: Buffer
}>

/** Identifies the server from its response to a health check. Call this before consuming the response. */
export function identifyResponder (response: IncomingMessage): Responder {
  if (response.headers['server'] === SERVER_NAME) return 'lockkeeper'
  // k0s has no health endpoints.
  return response.statusCode === 404 && readCertificate(response).subject?.CN === 'k0s-api' ? 'k0s' : 'other'
}

/** Identifies the server at `url`, without sending credentials. Verifies its certificate only if `ca` is given. */
export async function identifyApi (url: string, ca?: string | Buffer): Promise<ApiIdentity> {
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const tls = ca === undefined
    ? { rejectUnauthorized: false }
    : { secureContext: clientContext({ ca }), ...expectHost(urlHost(url)) }
  const request = https.get(`${url.replace(/\/$/, '')}/livez`, { ...tls, agent: false, signal })
  try {
    const [response] = await once(request, 'response') as [IncomingMessage]
    const cert = readCertificate(response).raw
    if (cert === undefined) return { ok: false, message: 'the server presented no certificate' }
    return { ok: true, responder: identifyResponder(response), cert }
  } catch (error) {
    return { ok: false, message: signal.aborted ? 'connection timed out' : errorMessage(error) }
  } finally {
    request.on('error', () => undefined).destroy()
  }
}

function readCertificate ({ socket }: IncomingMessage): Partial<PeerCertificate> {
  return socket instanceof TLSSocket ? socket.getPeerCertificate() : {}
}
