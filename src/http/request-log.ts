/** Request IDs, and one log line per answered request: without query, headers and body, for these may hold secrets. */
import { randomUUID } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { FastifyInstance } from 'fastify'

export const REQUEST_ID_HEADER = 'x-request-id'

/** Long enough for a UUID or a trace ID, without characters that could forge a log line. */
const HARMLESS = /^[A-Za-z0-9._-]{1,128}$/

/** The client's own ID if it is harmless, else a new one. */
export function generateRequestId (request: Pick<IncomingMessage, 'headers'>): string {
  const given = request.headers[REQUEST_ID_HEADER]
  return typeof given === 'string' && HARMLESS.test(given) ? given : randomUUID()
}

export function logRequests (app: FastifyInstance): void {
  app.addHook('onRequest', async (request, reply) => { void reply.header(REQUEST_ID_HEADER, request.id) })
  app.addHook('onResponse', async (request, reply) => {
    const isProbe = /^\/(livez|readyz|healthz)$/.test(request.routeOptions.url ?? '')
    request.log[isProbe ? 'debug' : 'info']({
      method: request.method,
      path: request.url.split('?')[0],
      status: reply.statusCode,
      ms: Math.round(reply.elapsedTime),
      from: request.ip,
      ...request.caller?.kind === 'known' ? { token: request.caller.token.id } : {},
      ...request.problem === undefined ? {} : { reason: request.problem.reason, message: request.problem.message }
    }, 'answered')
  })
}
