/** Tells Lockkeeper from k0s's built-in join API. Both use the same certificate, so a handshake proves nothing. */
import { once } from 'node:events'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import type { TLSSocket } from 'node:tls'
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
export function identifyResponder ({ headers, statusCode, socket }: IncomingMessage): Responder {
  if (headers['server'] === SERVER_NAME) return 'lockkeeper'
  const subject = (socket as TLSSocket).getPeerCertificate().subject as { CN?: string } | undefined
  // k0s has no health endpoints.
  return statusCode === 404 && subject?.CN === 'k0s-api' ? 'k0s' : 'other'
}

/** Identifies the server at `url`, verifying its certificate as a joiner would. Sends no credentials. */
export async function identifyApi (url: string, ca: string | Buffer): Promise<ApiIdentity> {
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const options = { secureContext: clientContext({ ca }), ...expectHost(urlHost(url)), agent: false, signal }
  const request = https.get(`${url.replace(/\/$/, '')}/livez`, options)
  try {
    const [response] = await once(request, 'response') as [IncomingMessage]
    const cert = (response.socket as TLSSocket).getPeerCertificate().raw
    return { ok: true, responder: identifyResponder(response), cert }
  } catch (error) {
    return { ok: false, message: signal.aborted ? 'connection timed out' : errorMessage(error) }
  } finally {
    request.on('error', () => undefined).destroy()
  }
}
