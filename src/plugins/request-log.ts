/** Request IDs and the access log. */
import { randomUUID } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import fp from 'fastify-plugin'

export const REQUEST_ID_HEADER = 'x-request-id'

/** Accepts UUIDs and trace IDs, but no characters that could forge a log line. */
const SAFE_REQUEST_ID = /^[A-Za-z0-9._-]{1,128}$/

declare module 'fastify' {
  interface FastifyContextConfig {
    /** Set if load balancers or other servers poll the route. Its requests are then logged at the debug level. */
    readonly isPolled?: boolean
  }
}

/** Returns the client's request ID if it is safe to log, or a new UUID otherwise. */
export function generateRequestId (request: Pick<IncomingMessage, 'headers'>): string {
  const header = request.headers[REQUEST_ID_HEADER]
  return typeof header === 'string' && SAFE_REQUEST_ID.test(header) ? header : randomUUID()
}

/** Logs one record per response. The query, headers and body are omitted because they may contain secrets. */
export default fp(async app => {
  app.addHook('onRequest', (request, reply, done) => {
    void reply.header(REQUEST_ID_HEADER, request.id)
    done()
  })
  app.addHook('onResponse', (request, reply, done) => {
    request.log[request.routeOptions.config.isPolled === true ? 'debug' : 'info']({
      method: request.method,
      path: request.url.split('?')[0],
      status: reply.statusCode,
      durationMs: Math.round(reply.elapsedTime),
      remoteAddress: request.ip,
      token: request.caller?.kind === 'known' ? request.caller.token.id : undefined,
      reason: request.problem?.reason,
      detail: request.problem?.message
    }, 'request completed')
    done()
  })
}, { name: 'request-log' })
