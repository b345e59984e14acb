/** Error responses: RFC 9457 problem+json, or one line of text for k0s. */
import { STATUS_CODES } from 'node:http'
import type { FastifyError, FastifyReply, FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { describeOutage } from '../../admission/responses.ts'
import type { JoinStatus, ViewSource } from '../../admission/responses.ts'
import type { ClusterView, ObservedMember, Refusal, Wait } from '../../admission/rules/types.ts'
import { hexId, memberId, memberIdFromHex } from '../../lib/etcd.ts'
import { REASONS } from '../../lib/reasons.ts'
import type { Reason, ReasonCode } from '../../lib/reasons.ts'
import { buildProblemDetails, formatProblemText } from '../schemas/problem.ts'
import type { EncodedJoinStatus, ProblemDetails } from '../schemas/schemas.ts'
import { REQUEST_ID_HEADER } from './request-log.ts'
import { SECURITY_HEADERS } from './security-headers.ts'

const PROBLEM_JSON = 'application/problem+json'
const PLAIN_TEXT = 'text/plain'

interface ProblemFields {
  readonly retryAfterSeconds?: number
  readonly joinStatus?: JoinStatus
  /** Further members of the JSON body (RFC 9457, section 3.2). */
  readonly extensions?: object
  readonly headers?: Readonly<Record<string, string>>
  /** Replaces the detail in the log. It may name the server's files. */
  readonly loggedDetail?: string
}

/**
 * An error that handlers throw to send an error response. The reason determines the status code.
 *
 * It has no stack trace. Nothing would log one, and every response to a waiting joiner would pay for capturing it.
 */
export class Problem extends Error {
  readonly reason: ReasonCode
  readonly fields: ProblemFields
  constructor (reason: ReasonCode, detail: string, fields: ProblemFields = {}) {
    const { stackTraceLimit } = Error
    Error.stackTraceLimit = 0
    super(detail)
    Error.stackTraceLimit = stackTraceLimit
    this.reason = reason
    const { retryAfter }: Reason = REASONS[reason]
    this.fields = typeof retryAfter === 'number' ? { retryAfterSeconds: retryAfter, ...fields } : fields
  }
}

/** Sends the reason why an operation must wait or was refused, if there is one. */
export function throwIfBlocked (blocker: Wait | Refusal | undefined): void {
  if (blocker !== undefined) throw new Problem(blocker.reason, blocker.detail)
}

/** Returns the member that a route's path names by its hexadecimal ID, or sends a 404. */
export function requireMember (view: ClusterView, hex: string): ObservedMember {
  const member = view.members.find(({ id }) => id === memberIdFromHex(hex))
  if (member === undefined) throw new Problem('NotFound', `member ${hex} not found`)
  return member
}

declare module 'fastify' {
  interface FastifyRequest {
    /** The error sent in response to this request, if any. */
    joinProblem: Problem | undefined
  }
}

/** Reason codes for the client errors that Fastify raises, keyed by status code. */
const CLIENT_ERRORS: ReadonlyMap<number, ReasonCode> = new Map([
  [400, 'BadRequest'],
  [413, 'PayloadTooLarge']
])

/** A hook of another application can reject a request with any status, which that application's handler then sends. */
function isForParentHandler (error: FastifyError | Problem): boolean {
  const { statusCode = 500 } = error as FastifyError
  return statusCode !== 500 && !CLIENT_ERRORS.has(statusCode)
}

function toProblem (error: FastifyError | Problem): Problem {
  if (error instanceof Problem) return error
  if (error.code === 'CaFilesUnavailable') return new Problem(error.code, error.message)
  if (error.code === 'PkiUnusable') {
    const detail = 'a CA file on this server is missing or unusable. Its log names the file'
    return new Problem('CaFilesUnavailable', detail, { loggedDetail: error.message })
  }
  const unknownField = error.validation?.[0]?.params['additionalProperty']
  if (typeof unknownField === 'string') return new Problem('BadRequest', `unknown field: ${unknownField}`)
  const reason = CLIENT_ERRORS.get(error.statusCode ?? 500)
  if (reason !== undefined) return new Problem(reason, error.message)
  return new Problem('InternalError', 'internal error. Search the server log for this request ID')
}

/** Converts a join status to its wire format, with IDs in hex. */
export function encodeJoinStatus ({ clusterId, pending, queue, missingVoters }: JoinStatus): EncodedJoinStatus {
  const pendingId = pending?.memberId
  return {
    clusterId: clusterId === undefined ? undefined : hexId(memberId(clusterId)),
    pending: pending && { ...pending, memberId: pendingId === undefined ? undefined : hexId(pendingId) },
    queue,
    missingVoters: missingVoters.length === 0 ? undefined : missingVoters.map(hexId)
  }
}

function serializeProblem ({ reason, message, fields }: Problem): string {
  const { retryAfterSeconds, joinStatus, extensions } = fields
  return JSON.stringify({
    ...extensions,
    ...buildProblemDetails(reason, message),
    retryAfter: retryAfterSeconds,
    ...joinStatus === undefined ? {} : encodeJoinStatus(joinStatus)
  } satisfies ProblemDetails)
}

/** Sends an error response, in the format that the client understands. */
export function sendProblem (request: FastifyRequest, reply: FastifyReply, problem: Problem): void {
  const { reason, message, fields: { retryAfterSeconds, headers = {} } } = problem
  request.joinProblem = problem
  void reply.status(REASONS[reason].status).headers(headers)
  if (retryAfterSeconds !== undefined) void reply.header('retry-after', retryAfterSeconds)
  if (reason === 'Unauthorized') void reply.header('www-authenticate', 'Bearer')
  const isText = isKubernetesClient(request)
  const body = isText ? formatProblemText(reason, message) : serializeProblem(problem)
  unsetSerializer(reply)
  void reply.type(isText ? PLAIN_TEXT : PROBLEM_JSON).send(body)
}

/** Drops the serializer that another application's hook may have set on a reply. Fastify applies it even to text. */
export function unsetSerializer (reply: FastifyReply): void {
  // Fastify's types have no way to unset it.
  void reply.serializer(null as never)
}

/**
 * Reports whether a request comes from client-go, which k0s uses, and which shows an error's body only if it is text.
 * Its User-Agent is `PROGRAM/VERSION (OS/ARCH) kubernetes/COMMIT`. Generated clients send the same Accept header.
 */
function isKubernetesClient ({ headers }: FastifyRequest): boolean {
  return headers['user-agent']?.includes(' kubernetes/') === true
}

/**
 * Sends a 400 for a URL that cannot be decoded. Such requests bypass all hooks, so the headers are set here. There is
 * no plain-text variant because k0s clients never send such URLs.
 */
export function sendBadUrl (request: FastifyRequest, { raw }: FastifyReply, message: string): void {
  raw.writeHead(REASONS.BadRequest.status, {
    ...SECURITY_HEADERS,
    'content-type': PROBLEM_JSON,
    [REQUEST_ID_HEADER]: request.id
  })
  raw.end(serializeProblem(new Problem('BadRequest', message)))
}

/** Formats the last response on a connection, to be written to its socket when there may be no parsed request. */
export function formatRawResponse (problem: Problem): string {
  const { status } = REASONS[problem.reason]
  const body = serializeProblem(problem)
  const headers = {
    ...SECURITY_HEADERS,
    'content-type': PROBLEM_JSON,
    'content-length': Buffer.byteLength(body),
    'connection': 'close'
  }
  const headerLines = Object.entries(headers).map(([name, value]) => `${name}: ${value}`)
  return [`HTTP/1.1 ${status} ${STATUS_CODES[status]}`, ...headerLines, '', body].join('\r\n')
}

/** Converts thrown errors into error responses. */
export default fp(async app => {
  app.decorateRequest('joinProblem')
  app.setErrorHandler((error: FastifyError | Problem, request, reply) => {
    if (isForParentHandler(error)) throw error
    const problem = toProblem(error)
    if (problem.reason === 'InternalError') request.log.error({ err: error }, 'request failed')
    sendProblem(request, reply, problem)
  })
}, { name: 'lockkeeper-problems' })

/**
 * Returns a recent view of the cluster.
 * @throws Problem (503) if etcd is unavailable
 */
export async function requireView (views: ViewSource): Promise<ClusterView> {
  const view = await views.recent()
  if (view !== undefined) return view
  const { reason, detail } = describeOutage(views)
  throw new Problem(reason, detail)
}
