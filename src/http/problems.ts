/**
 * Error responses: RFC 9457 problem+json, or one line of text for clients whose Accept header excludes it. k0s clients
 * send exactly `Accept: application/json`, and show an error's text only when it comes as text/plain.
 */
import type { FastifyError, FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { describeOutage } from '../admission/responses.ts'
import type { JoinStatus, ViewSource } from '../admission/responses.ts'
import { REASONS } from '../admission/rules/reasons.ts'
import type { Reason, ReasonCode } from '../admission/rules/reasons.ts'
import { hexId, memberId as asId } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { EncodedJoinStatus, ProblemDetails } from '../api/schemas.ts'
import { REQUEST_ID_HEADER } from './request-log.ts'
import { SECURITY_HEADERS } from './security-headers.ts'

const PROBLEM_JSON = 'application/problem+json'
const TEXT = 'text/plain'
/** client-go reads no more of an error's text. */
const MAX_TEXT = 2_000
/** The text of k0s's own 401; k0s's tests look for it. */
const GO_AWAY = 'go away'

export interface ProblemFields {
  readonly retryAfterSeconds?: number
  readonly joinStatus?: JoinStatus
  readonly headers?: Readonly<Record<string, string>>
}

/** What a handler throws to answer with a reason. */
export class Problem extends Error {
  readonly reason: ReasonCode
  readonly fields: ProblemFields
  constructor (reason: ReasonCode, detail: string, fields: ProblemFields = {}) {
    super(detail)
    this.reason = reason
    const { retryAfter }: Reason = REASONS[reason]
    this.fields = typeof retryAfter === 'number' ? { retryAfterSeconds: retryAfter, ...fields } : fields
  }
}

declare module 'fastify' {
  interface FastifyRequest {
    /** The error that it was answered with. */
    problem: Problem | undefined
  }
}

/** Fastify's own errors that are the client's fault, by status. */
const CLIENT_ERRORS: ReadonlyMap<number, ReasonCode> = new Map([
  [400, 'BadRequest'],
  [413, 'PayloadTooLarge'],
  [415, 'UnsupportedMediaType']
])

function problemOf (error: FastifyError | Problem): Problem {
  if (error instanceof Problem) return error
  const reason = CLIENT_ERRORS.get(error.statusCode ?? 500)
  if (reason !== undefined) return new Problem(reason, error.message)
  return new Problem('InternalError', 'internal error: the server\'s log has the details under this request ID')
}

/** A standing as response bodies show it. JSON leaves out what is undefined. */
export function encodeJoinStatus ({ clusterId, pending, queue, missingVoters }: JoinStatus): EncodedJoinStatus {
  const pendingId = pending?.memberId
  return {
    clusterId: clusterId === undefined ? undefined : hexId(asId(clusterId)),
    pending: pending && { ...pending, memberId: pendingId === undefined ? undefined : hexId(pendingId) },
    queue,
    missingVoters: missingVoters.length === 0 ? undefined : missingVoters.map(hexId)
  }
}

function bodyOf ({ reason, message, fields: { retryAfterSeconds: retryAfterS, joinStatus: standing } }: Problem): string {
  const { status, title } = REASONS[reason]
  return JSON.stringify({
    type: `urn:lockkeeper:reason:${reason}`,
    title,
    status,
    detail: message,
    reason,
    retryAfter: retryAfterS,
    ...standing === undefined ? {} : encodeJoinStatus(standing)
  } satisfies ProblemDetails)
}

function sendProblem (request: FastifyRequest, reply: FastifyReply, problem: Problem): FastifyReply {
  const { reason, message, fields: { retryAfterSeconds: retryAfterS, headers = {} } } = problem
  request.problem = problem
  void reply.status(REASONS[reason].status).headers(headers)
  if (retryAfterS !== undefined) void reply.header('retry-after', retryAfterS)
  if (reason === 'Unauthorized') void reply.header('www-authenticate', 'Bearer')
  if (request.accepts().type([PROBLEM_JSON, TEXT]) === PROBLEM_JSON) {
    return reply.type(PROBLEM_JSON).send(bodyOf(problem))
  }
  const text = reason === 'Unauthorized' ? GO_AWAY : `${reason}: ${message}`
  return reply.type(TEXT).send(text.replace(/\s+/g, ' ').slice(0, MAX_TEXT))
}

/** For a URL that cannot be decoded: no hook or handler sees such a request, and no k0s client sends one. */
export function sendBadUrl (request: FastifyRequest, { raw }: FastifyReply, message: string): void {
  raw.writeHead(REASONS.BadRequest.status, {
    ...SECURITY_HEADERS,
    'content-type': PROBLEM_JSON,
    [REQUEST_ID_HEADER]: request.id
  })
  raw.end(bodyOf(new Problem('BadRequest', message)))
}

/** Every error and every unknown route ends here. */
export function registerErrorHandlers (app: FastifyInstance): void {
  app.decorateRequest('problem')
  app.setErrorHandler((error: FastifyError | Problem, request, reply) => {
    const problem = problemOf(error)
    if (problem.reason === 'InternalError') request.log.error({ err: error }, 'a request has failed')
    return sendProblem(request, reply, problem)
  })
  app.setNotFoundHandler((request, reply) => {
    const path = request.url.split('?')[0] ?? ''
    return sendProblem(request, reply, new Problem('NotFound', `there is no ${request.method} ${path}`))
  })
}

/** @throws Problem, a 503, while no etcd answers */
export async function requireView (views: ViewSource): Promise<ClusterView> {
  const view = await views.recent()
  if (view !== undefined) return view
  const { reason, detail } = describeOutage(views)
  throw new Problem(reason, detail)
}
