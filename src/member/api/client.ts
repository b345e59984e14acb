/**
 * A typed HTTPS client for the join API. It fails over between the token's servers, trusts only the token's CA, and
 * does not follow redirects.
 */
import type { Socket } from 'node:net'
import type { WaitOptions } from '../../admission/maintenance.ts'
import { requestVerified } from '../../api/client/http.ts'
import type { HttpResponse } from '../../api/client/http.ts'
import type { CertificateRequestBody, JoinRequestBody } from '../../api/schemas/schemas.ts'
import { listServers } from '../../api/tokens/join-token.ts'
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { resolveHost } from '../../lib/dns.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { urlHost } from '../../lib/net.ts'
import { explainOwnAddress } from '../../lib/own-addresses.ts'
import { poll } from '../../lib/poll.ts'
import { skipRepeats } from '../../lib/progress.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import { parseCertificate, parseDryRun, parseJoin, parseProblem } from './responses.ts'
import type { CertificateBody, DryRunBody, JoinBody, ProblemBody } from './response-schemas.ts'
import { parseRotationGrant, ROTATION_PATH } from './rotation-schemas.ts'
import type { RotationGrant, RotationRequest } from './rotation-schemas.ts'

const MEMBERS_PATH = '/etcd/members'
/** Added to the long-poll duration, because the server queries etcd before it responds. */
const RESPONSE_TIMEOUT_MS = 20_000
/** How long a request may outlast its caller's deadline, so that the last response can still give a reason to wait. */
const DEADLINE_GRACE_MS = 4_000
/**
 * Limits the time spent on each server by a request that has no signal. Kept short so that an unreachable server barely
 * delays a member's restart.
 */
const ATTEMPT_TIMEOUT_MS = 5_000
/** Limits the TCP and TLS handshakes if there is another server to try. Allows for one lost SYN. */
const FAILOVER_CONNECT_TIMEOUT_MS = 2_500
/** TCP keep-alive detects a server whose host dies during a long poll. */
const KEEPALIVE_DELAY_MS = 2_000
/** How long a server may hold each request of {@link repeatWhileWaiting}, and the pause before the next. */
const REPEATED_HOLD_SECONDS = 5
const REPEAT_INTERVAL_MS = 1_000
/** These reasons may apply to one server only, for example because its member is down or partitioned. */
const SERVER_SPECIFIC_REASONS = [
  'EtcdUnreachable', 'NoQuorum', 'QuorumUnknown', 'TokenStoreUnavailable', 'CaFilesUnavailable', 'ClusterUnconfirmed',
  'EtcdPermissionDenied', 'EndpointsDisagree', 'InternalError'
]
/** A joiner prints at most this many characters of a problem's detail. */
export const MAX_DETAIL_LENGTH = 500
/**
 * Matches the TLS errors for a certificate from a different CA or for a different host. Expiry is excluded, because
 * the server may still renew its certificate.
 */
const UNTRUSTED_SERVER_CODE = /^(UNABLE_TO_(VERIFY|GET)|SELF_SIGNED|DEPTH_ZERO|CERT_SIGNATURE|ERR_TLS_CERT_ALTNAME)/

export interface RequestOptions {
  /** How long the server may hold the request (long polling). Defaults to 0. */
  readonly waitSeconds?: number
  /** When the caller gives up, on the `performance.now()` clock. */
  readonly deadlineMs?: number
  readonly signal: AbortSignal
}

/** A response with any HTTP status. */
export interface ApiResponse<Body = unknown> {
  readonly status: number
  readonly body: Body
  /** Why the request failed or must wait. If the response is not JSON, `detail` holds its text. */
  readonly problem: ProblemBody
  readonly retryAfterMs: number | undefined
  /** The server's time minus the local time, accurate to one second. */
  readonly clockOffsetMs: number
}

/** No response was received. `ServerUnreachable` is worth retrying; `ServerUntrusted` is not. */
export class ApiConnectionError extends LockkeeperError {
  override readonly name = 'ApiConnectionError'
  declare readonly code: 'ServerUnreachable' | 'ServerUntrusted'
}

/**
 * Requests a membership.
 * @throws ApiConnectionError
 */
export async function postJoin (
  token: JoinToken, params: JoinRequestBody, options: RequestOptions
): Promise<ApiResponse<JoinBody>> {
  return send(token, { ...options, method: 'POST', path: MEMBERS_PATH, payload: params }, parseJoin)
}

/**
 * Requests the verdict for a join without changing the cluster's membership.
 * @throws ApiConnectionError
 */
export async function postDryRun (
  token: JoinToken, params: JoinRequestBody, signal: AbortSignal, deadlineMs = Infinity
): Promise<ApiResponse<DryRunBody>> {
  const path = `${MEMBERS_PATH}/dry-run`
  return send(token, { signal, deadlineMs, method: 'POST', path, payload: params }, parseDryRun)
}

/**
 * Requests the removal of a member.
 * @throws ApiConnectionError
 */
export async function deleteMember (token: JoinToken, memberId: string, options: RequestOptions): Promise<ApiResponse> {
  return send(token, { ...options, method: 'DELETE', path: `${MEMBERS_PATH}/${memberId}` }, () => undefined)
}

/**
 * Requests the removal of the caller's own member, even if it is a voter.
 * @throws ApiConnectionError
 */
export async function deleteOwnVoter (
  credentials: JoinToken, memberId: string, options: RequestOptions
): Promise<ApiResponse> {
  const path = `${MEMBERS_PATH}/${memberId}?leave=true`
  return send(credentials, { ...options, method: 'DELETE', path }, () => undefined)
}

export type MaintenanceCall =
  | { readonly method: 'PUT', readonly payload: { readonly reason: string } }
  | { readonly method: 'DELETE' }

/**
 * Begins or ends the maintenance of the caller's own member.
 * @throws ApiConnectionError
 */
export async function sendMaintenance (
  credentials: JoinToken, memberId: string, call: MaintenanceCall, options: RequestOptions
): Promise<ApiResponse> {
  return send(credentials, { ...options, ...call, path: `${MEMBERS_PATH}/${memberId}/maintenance` }, () => undefined)
}

/** Repeats a request for as long as it gets a 503, and returns the last response. */
export async function repeatWhileWaiting (
  request: (options: RequestOptions) => Promise<ApiResponse>, { timeoutMs, signal, onWait }: WaitOptions
): Promise<ApiResponse> {
  const reportWait = skipRepeats(onWait)
  return poll(async () => {
    const options = { waitSeconds: REPEATED_HOLD_SECONDS, signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) }
    const response = await request(options)
    if (response.status === 503) reportWait(describeResponse(response))
    return response
  }, ({ status }) => status !== 503, { intervalMs: REPEAT_INTERVAL_MS, timeoutMs, signal })
}

/**
 * Submits a PEM certificate signing request, authenticated with the member's credentials.
 * @throws ApiConnectionError
 */
export async function postCsr (
  credentials: JoinToken, payload: CertificateRequestBody
): Promise<ApiResponse<CertificateBody>> {
  return send(credentials, { method: 'POST', path: '/certificates', payload }, parseCertificate)
}

/**
 * Requests the new CAs of a rotation.
 * @throws ApiConnectionError
 */
export async function postRotation (
  token: JoinToken, payload: RotationRequest
): Promise<ApiResponse<RotationGrant | undefined>> {
  return send(token, { method: 'POST', path: ROTATION_PATH, payload }, parseRotationGrant)
}

/** Formats a response as `Reason: detail`. The detail is truncated and reduced to one line of printable text. */
export function describeResponse ({ status, problem: { reason, title = '', detail = title } }: ApiResponse): string {
  const line = detail.replace(/[\p{Cc}\p{Cs}\s]+/gu, ' ').trim().slice(0, MAX_DETAIL_LENGTH)
  return `${reason ?? `server returned HTTP ${status}`}: ${line === '' ? 'no details' : line}`
}

/** Parses a Retry-After header, which holds either whole seconds or a date (RFC 9110, section 10.2.3). */
export function parseRetryAfterMs (header: string | undefined, nowMs = Date.now()): number | undefined {
  if (header === undefined) return undefined
  if (/^\d{1,6}$/.test(header.trim())) return Number(header) * 1_000
  const dateMs = parseTimestamp(header)
  return dateMs === undefined ? undefined : Math.max(0, dateMs - nowMs)
}

interface ApiRequest extends Partial<RequestOptions> {
  readonly method: 'POST' | 'PUT' | 'DELETE'
  readonly path: string
  /** One of the IP addresses of the server's name. */
  readonly address?: string
  readonly payload?: JoinRequestBody | CertificateRequestBody | RotationRequest | { readonly reason: string }
}

const CONNECTION_FAILURES: ReadonlyMap<string, readonly [detail: string, hint: string]> = new Map([
  ['CERT_NOT_YET_VALID', ['certificate is not yet valid', 'Check the clocks of this host and the server']],
  ['ECONNREFUSED', ['ECONNREFUSED', 'Check that the server is running and that the port is correct']],
  ['EPROTO', ['the TLS handshake failed (EPROTO)', 'Check that the port is correct, and serves HTTPS']]
])

/** When each server last failed, on the `performance.now()` clock. Later requests try those servers last. */
const failedAtMs = new Map<string, number>()

/**
 * Sends a request to one server after another, until one can handle it. All requests are idempotent, so failing over
 * is safe even if a server applied the request and its response was lost.
 * @returns the response of that server, or else any server's error response
 * @throws ApiConnectionError if no server responds. The code is `ServerUntrusted` only if it applies to all servers.
 */
async function send<Body> (
  token: JoinToken, request: ApiRequest, parse: (text: string) => Body
): Promise<ApiResponse<Body>> {
  const servers = listServers(token).sort((a, b) => (failedAtMs.get(a) ?? 0) - (failedAtMs.get(b) ?? 0))
  const errors = new Map<string, ApiConnectionError>()
  let errorResponse: ApiResponse<Body> | undefined
  for (const server of servers) {
    try {
      const response = await sendWithCurrentBearer({ ...token, server }, request, parse, servers.length > 1)
      if (!isServerSpecific(response)) return response
      errorResponse ??= response
    } catch (error) {
      if (!(error instanceof ApiConnectionError) || request.signal?.aborted === true) throw error
      errors.set(server, error)
    }
    failedAtMs.set(server, performance.now())
  }
  if (errorResponse !== undefined) return errorResponse
  throw combineErrors(listServers(token).flatMap(server => errors.get(server) ?? []))
}

/** Sends a request to a URL. If the bearer token has expired meanwhile, repeats it with its successor. */
async function sendWithCurrentBearer<Body> (
  token: JoinToken, request: ApiRequest, parse: (text: string) => Body, canFailOver: boolean
): Promise<ApiResponse<Body>> {
  const { fetchBearer } = token
  if (fetchBearer === undefined) return sendToAnyAddress(token, request, parse, canFailOver)
  const bearer = await fetchBearer(request.signal)
  const response = await sendToAnyAddress({ ...token, bearer }, request, parse, canFailOver)
  const isRefused = response.status === 401 || response.problem.reason === 'TokenExhausted'
  if (!isRefused) return response
  const successor = await fetchBearer(request.signal)
  if (successor === bearer) return response
  // This one is not held, so a second refusal cannot be for the same cause.
  return sendToAnyAddress({ ...token, bearer: successor }, { ...request, waitSeconds: 0 }, parse, canFailOver)
}

/**
 * Sends a request to a URL, whose name may stand for several servers. Node connects to the first address that accepts,
 * so this tries the others if that server cannot handle the request.
 */
async function sendToAnyAddress<Body> (
  token: JoinToken, request: ApiRequest, parse: (text: string) => Body, canFailOver: boolean
): Promise<ApiResponse<Body>> {
  let firstAddress: string | undefined
  const first = await sendTo(token, request, parse, socket => {
    monitorConnection(socket, canFailOver)
    socket.once('connect', () => { firstAddress = socket.remoteAddress })
  })
  if (!isServerSpecific(first)) return first
  const addresses = await resolveHost(urlHost(token.server))
  for (const address of addresses.filter(each => each !== firstAddress)) {
    const response = await sendTo(token, { ...request, address }, parse, socket => { monitorConnection(socket, true) })
      .catch(() => undefined)
    if (response !== undefined && !isServerSpecific(response)) return response
  }
  return first
}

function isServerSpecific ({ status, problem: { reason } }: ApiResponse): boolean {
  // Each server has its own rate limits.
  if (status === 429) return true
  // The path to this server was too slow for the request.
  if (status === 408) return true
  // A 5xx response without a reason comes from a load balancer that has no healthy backend.
  return status >= 500 && (reason === undefined || SERVER_SPECIFIC_REASONS.includes(reason))
}

function combineErrors (errors: readonly ApiConnectionError[]): ApiConnectionError {
  const code = errors.every(error => error.code === 'ServerUntrusted') ? 'ServerUntrusted' : 'ServerUnreachable'
  const summary = errors.map(({ parts }) => parts.summary).join('; ')
  return new ApiConnectionError(summary, { code, hint: errors[0]?.parts.hint, cause: errors[0]?.cause })
}

async function sendTo<Body> (
  { server, ca, bearer }: JoinToken, request: ApiRequest, parse: (text: string) => Body,
  onSocket: (socket: Socket) => void
): Promise<ApiResponse<Body>> {
  const { method, path, payload, waitSeconds = 0, signal = AbortSignal.timeout(ATTEMPT_TIMEOUT_MS) } = request
  const url = new URL(`${server.replace(/(?<!\/)\/+$/, '')}/v1beta1${path}`)
  try {
    const response = await requestVerified(url, ca, {
      method,
      headers: {
        authorization: `Bearer ${bearer}`,
        accept: 'application/json, application/problem+json',
        prefer: `wait=${waitSeconds}`
      },
      json: payload,
      signal,
      timeoutMs: chooseTimeoutMs(request),
      address: request.address,
      onSocket
    })
    return toApiResponse(response, parse)
  } catch (error) {
    throw toConnectionError(error, url)
  }
}

function chooseTimeoutMs ({ waitSeconds = 0, deadlineMs = Infinity }: ApiRequest): number {
  const remainingMs = Math.max(0, deadlineMs - performance.now())
  return Math.min(waitSeconds * 1_000 + RESPONSE_TIMEOUT_MS, remainingMs + DEADLINE_GRACE_MS)
}

function monitorConnection (socket: Socket, canFailOver: boolean): void {
  socket.once('secureConnect', () => socket.setKeepAlive(true, KEEPALIVE_DELAY_MS))
  if (!canFailOver) return
  const timer = setTimeout(() => socket.destroy(new Error('timed out')), FAILOVER_CONNECT_TIMEOUT_MS)
  for (const event of ['secureConnect', 'close']) socket.once(event, () => { clearTimeout(timer) })
}

function toApiResponse<Body> (
  { status, headers, text }: HttpResponse, parse: (text: string) => Body
): ApiResponse<Body> {
  const serverTimeMs = parseTimestamp(headers.date)
  return {
    status,
    body: parse(text),
    problem: parseProblem(text),
    retryAfterMs: parseRetryAfterMs(headers['retry-after']),
    clockOffsetMs: serverTimeMs === undefined ? 0 : serverTimeMs - Date.now()
  }
}

function toConnectionError (cause: unknown, { host, href }: URL): ApiConnectionError {
  const { code = '', message } = cause as NodeJS.ErrnoException
  // This host may well run the server, so the usual hint comes first.
  const addCause = (hint?: string): string | undefined => {
    return hint && [hint, explainOwnAddress(urlHost(href))].filter(part => part !== undefined).join('. ')
  }
  if (UNTRUSTED_SERVER_CODE.test(code)) {
    return new ApiConnectionError(`cannot verify ${host}: its certificate does not match the join token (${code})`,
      { code: 'ServerUntrusted', cause, hint: addCause('Use a token that was created for this server') })
  }
  // If every address of a host fails, Node throws an AggregateError with an empty message.
  const [detail, hint] = CONNECTION_FAILURES.get(code) ?? [message || code]
  return new ApiConnectionError(`request to ${host} failed: ${detail}`,
    { code: 'ServerUnreachable', cause, hint: addCause(hint) })
}
