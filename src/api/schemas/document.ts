/** Completes the routes' schemas into the OpenAPI document. Nothing here affects how a request is handled. */
import type { FastifyDynamicSwaggerOptions } from '@fastify/swagger'
import type { FastifySchema } from 'fastify'
import { listReasons, REASONS } from '../../lib/reasons.ts'
import type { ReasonCode } from '../../lib/reasons.ts'
import { VERSION } from '../../lib/version.ts'
import { PROBLEM_EXAMPLES } from './examples.ts'
import type { OperationExamples } from './examples.ts'
import { ProblemDetails } from './schemas.ts'

declare module 'fastify' {
  interface FastifySchema {
    /** The reasons of the route's errors, apart from those that any route with a token can return. */
    readonly reasons?: readonly ReasonCode[]
    readonly examples?: OperationExamples
    /** Replaces `body` in the document, if the handler checks more than that schema does. */
    readonly documentedBody?: object
  }
}

const TOKEN_REASONS: readonly ReasonCode[] = ['Unauthorized', 'WrongRole', 'TooManyRequests', 'TokenStoreUnavailable']
/** The operations that controllers and load balancers need. See "Compatibility" in CHANGELOG.md. */
const STABLE_OPERATIONS = [
  'joinCluster', 'dryRunJoin', 'removeMember', 'getClusterCa', 'issueCertificate', 'checkLiveness', 'checkReadiness',
  'checkHealth'
]
const UNSTABLE_NOTE = '**Unstable:** this operation may change until 1.0.'
const RETRY_AFTER = {
  'Retry-After': { type: 'integer', description: 'With 429 and 503, the seconds to wait before repeating the request' }
}

const TOKEN_SCHEME = { type: 'http', scheme: 'bearer' } as const

/** Everything but the operations, and the roles that they accept. */
export const DOCUMENT_BASE: NonNullable<FastifyDynamicSwaggerOptions['openapi']> = {
  openapi: '3.1.0',
  info: {
    title: 'Lockkeeper',
    version: VERSION,
    license: { name: 'Apache 2.0', identifier: 'Apache-2.0' },
    description: 'Admits controllers to an etcd cluster one at a time. The guide is `docs/join-api.md`.\n\n' +
      'Errors are `application/problem+json`. Only a client whose User-Agent contains ` kubernetes/`, such as k0s, ' +
      'gets one line of text instead. An error from a proxy can have any body.\n\n' +
      'Later releases stay compatible with what a controller or a load balancer needs, including the shape of an ' +
      'error. What is marked as unstable may change until 1.0. Any response may gain fields, and values in its ' +
      'lists of codes.'
  },
  servers: [{ url: '/', description: 'The server of this document. Give a generated client `https://HOST:9443`' }],
  tags: [
    { name: 'Joining', description: 'What a controller calls to become a member' },
    { name: 'Members', description: 'The members of the cluster' },
    { name: 'Admission', description: 'The queue of joiners' },
    { name: 'Tokens', description: 'The credentials for this API' },
    { name: 'Monitoring', description: 'Probes for load balancers, and metrics' },
    { name: 'Fencing', description: 'Between the servers of standalone clusters' }
  ],
  components: { securitySchemes: { token: TOKEN_SCHEME } }
}

/** The roles whose tokens an operation accepts, keyed by its method and path. */
type RolesByOperation = ReadonlyMap<string, readonly string[]>

/** Returns the security schemes. Swagger UI shows the description in its Authorize dialog. */
export function describeSecurity (rolesByOperation: RolesByOperation): Record<string, object> {
  const rows = [...rolesByOperation].map(([operation, roles]) => `- \`${operation}\`: ${roles.join(', ')}`)
  const description = [
    'Create a token with `lockkeeper token create --role ROLE --format bearer`. The role viewer is enough to read. ' +
    'For the role member, the token is `<memberId>.<memberSecret>`.',
    'Each operation accepts these roles, and refuses any other with 403 (`WrongRole`):',
    rows.join('\n')
  ].join('\n\n')
  return { token: { ...TOKEN_SCHEME, description } }
}

/** Returns a route's schema with its examples, its error responses, its stability and the roles that may call it. */
export function describeOperation (
  routeSchema: FastifySchema, roles: readonly string[] | 'public' = 'public'
): FastifySchema {
  const schema = addExamples({ ...routeSchema, body: routeSchema.documentedBody ?? routeSchema.body })
  const { operationId = '', reasons } = schema
  const description = [
    schema.description,
    roles === 'public' ? undefined : `Requires a token with the role ${roles.join(' or ')}.`,
    STABLE_OPERATIONS.includes(operationId) ? undefined : UNSTABLE_NOTE
  ].filter(paragraph => paragraph !== undefined).join('\n\n')
  const successes = schema.response as object
  if (roles === 'public') {
    return { ...schema, description, security: [], response: { ...successes, ...describeErrors(reasons ?? []) } }
  }
  const errors = reasons === undefined
    ? describeAnyError()
    : describeErrors([...reasons, ...TOKEN_REASONS, 'InternalError'])
  return { ...schema, description, security: [{ token: [] }], response: { ...successes, ...errors } }
}

function addExamples (schema: FastifySchema): FastifySchema {
  const { examples } = schema
  if (examples === undefined) return schema
  const response = { ...schema.response as Record<number, unknown> }
  if (examples.response !== undefined) response[200] = withExamples(response[200], examples.response)
  return { ...schema, body: withExamples(schema.body, examples.request), response }
}

/** @fastify/swagger moves `x-examples` from a body's schema to its media type. */
function withExamples (schema: unknown, bodies: Readonly<Record<string, unknown>>): object {
  const examples = Object.fromEntries(Object.entries(bodies).map(([title, value]) => [title, { value }]))
  return { ...schema as object, 'x-examples': examples }
}

/** Returns one response for each status, which lists its reasons. */
function describeErrors (reasons: readonly ReasonCode[]): Record<number, object> {
  const responses: Record<number, object> = {}
  for (const status of new Set(reasons.map(reason => REASONS[reason].status))) {
    const applicable = listReasons(status).filter(reason => reasons.includes(reason))
    const isRetryable = status === 429 || status === 503
    const summary = isRetryable ? 'Repeat the request once `Retry-After` has passed.' : 'The request has failed.'
    const items = applicable.map(reason => `- \`${reason}\`: ${REASONS[reason].meaning}`)
    responses[status] = {
      description: [summary, '', ...items].join('\n'),
      ...isRetryable && { headers: RETRY_AFTER },
      content: describeProblem(applicable)
    }
  }
  return responses
}

/** Returns the error responses of a route that does not list its reasons. */
function describeAnyError (): Record<string, object> {
  const headers = RETRY_AFTER
  return {
    ...describeErrors(['WrongRole']),
    '4xx': { description: 'The request was refused', headers, content: describeProblem(['Unauthorized']) },
    '5xx': { description: 'The request cannot be served now', headers, content: describeProblem(['EtcdUnreachable']) }
  }
}

function describeProblem (reasons: readonly ReasonCode[]): object {
  const problems = PROBLEM_EXAMPLES.filter(({ reason }) => reasons.includes(reason))
  return {
    'application/problem+json': {
      schema: ProblemDetails,
      examples: Object.fromEntries(problems.map(value => [value.reason, { value }]))
    }
  }
}
