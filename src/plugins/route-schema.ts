/** Building blocks for the OpenAPI descriptions of routes. */
// Augments FastifySchema with the OpenAPI fields.
import type {} from '@fastify/swagger'
import type { FastifySchema } from 'fastify'
import { ProblemDetails } from '../api/schemas.ts'

export const NoContent = { description: 'Success', type: 'null' }

export const PlainText = { description: 'Plain text', content: { 'text/plain': { schema: { type: 'string' } } } }

export const EventStream = {
  description: 'Server-sent events, emitted on every change. The `members`, `admission` and `history` events carry ' +
    'the same data as the corresponding GET routes. The `unavailable` event explains why that data may be stale, ' +
    'and is null while etcd is available.',
  content: { 'text/event-stream': { schema: { type: 'string' } } }
}

export const ErrorResponse = {
  description: 'The request was refused, or must be retried later',
  content: { 'application/problem+json': { schema: ProblemDetails } }
}

/**
 * Returns the schema fields that document a route. Roles are only documented here; `requireRole` enforces them.
 * @param roles the accepted token roles, or an empty list for a public route
 * @param responses the route's response schemas, keyed by status code
 */
export function describeRoute (summary: string, roles: readonly string[], responses: object): FastifySchema {
  if (roles.length === 0) return { summary, response: responses }
  return {
    summary,
    description: `Requires a token with the role ${roles.join(' or ')}.`,
    security: [{ token: [] }],
    response: { ...responses, '4xx': ErrorResponse, '5xx': ErrorResponse }
  }
}
