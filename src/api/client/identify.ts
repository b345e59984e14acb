/** Distinguishes Lockkeeper from k0s's built-in join API. They share a certificate, so a handshake is not enough. */
import { formatSeconds } from '../../lib/duration.ts'
import { errorMessage, hasErrorCode } from '../../lib/errors.ts'
import { requestUnverified, requestVerified } from './http.ts'
import type { HttpResponse } from './http.ts'

/** The Server header of the health endpoints. */
export const SERVER_NAME = 'lockkeeper'
/** The header in which a failed health check gives its reason code. */
export const REASON_HEADER = 'lockkeeper-reason'
/** The header in which a health check gives the hexadecimal cluster ID, while etcd confirms its quorum. */
export const CLUSTER_ID_HEADER = 'lockkeeper-cluster-id'
/** The header in which a readiness check names an active alarm of etcd, which does not fail that check. */
export const ALARM_HEADER = 'lockkeeper-alarm'
const TIMEOUT_MS = 2_000
const NETWORK_ERRORS = [
  'EACCES', 'EADDRNOTAVAIL', 'EAI_AGAIN', 'ECONNREFUSED', 'ECONNRESET', 'EHOSTUNREACH', 'ENETUNREACH', 'ENOTFOUND',
  'EPERM', 'EPIPE', 'ETIMEDOUT'
] as const

export type Responder = 'lockkeeper' | 'k0s' | 'other'

export const FOREIGN_RESPONDER_MESSAGES = {
  k0s: 'the built-in k0s join API responded instead of Lockkeeper',
  other: 'another server responded instead of Lockkeeper'
} as const

type ApiIdentity =
  /** `cert` is the certificate that the API presented, in DER format. See also {@link CLUSTER_ID_HEADER}. */
  | { readonly ok: true, readonly responder: Responder, readonly cert: Buffer, readonly clusterId?: string | undefined }
  /** `hasResponded` is true if something is there, but has the wrong certificate or protocol. */
  | { readonly ok: false, readonly message: string, readonly hasResponded: boolean, readonly hasTimedOut?: true }

/** Identifies the server from its response to a health check. */
export function identifyResponder ({ status, headers, cert }: HttpResponse): Responder {
  // A proxy may replace the Server header.
  if (headers['server'] === SERVER_NAME || CLUSTER_ID_HEADER in headers) return 'lockkeeper'
  // k0s has no health endpoints.
  return status === 404 && cert.subject?.CN === 'k0s-api' ? 'k0s' : 'other'
}

function readClusterId ({ headers }: HttpResponse): string | undefined {
  const id = headers[CLUSTER_ID_HEADER]
  return typeof id === 'string' && /^[0-9a-f]{1,16}$/.test(id) ? id : undefined
}

/**
 * Identifies the server at `url`, without sending credentials. Verifies its certificate only if `ca` is given.
 * @param address one of the IP addresses of the URL's host
 */
export async function identifyApi (
  url: string, ca?: string | Buffer, timeoutMs = TIMEOUT_MS, address?: string
): Promise<ApiIdentity> {
  const options = { signal: AbortSignal.timeout(timeoutMs), skipBody: true, address }
  try {
    const livez = new URL(`${url.replace(/\/$/, '')}/livez`)
    const response = ca === undefined
      ? (await requestUnverified(livez, options)).unverified
      : await requestVerified(livez, ca, options)
    if (response.cert.raw === undefined) {
      return { ok: false, message: 'the server presented no certificate', hasResponded: true }
    }
    const clusterId = readClusterId(response)
    return { ok: true, responder: identifyResponder(response), cert: response.cert.raw, clusterId }
  } catch (error) {
    if (options.signal.aborted) {
      const message = `no response within ${formatSeconds(timeoutMs)}`
      return { ok: false, message, hasResponded: false, hasTimedOut: true }
    }
    return { ok: false, message: errorMessage(error), hasResponded: !hasErrorCode(error, ...NETWORK_ERRORS) }
  }
}
