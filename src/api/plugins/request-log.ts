/** Request IDs and the access log. */
import { randomUUID } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { FastifyBaseLogger } from 'fastify'
import fp from 'fastify-plugin'
import { shorten } from '../../lib/redact.ts'
import { hasRole } from '../tokens/store.ts'

export const REQUEST_ID_HEADER = 'x-request-id'

/** Accepts UUIDs and trace IDs, but no characters that could forge a log line. */
const SAFE_REQUEST_ID = /^[A-Za-z0-9._-]{1,128}$/

/** A caller chooses the path, and errors quote parts of the request. */
const MAX_PATH_LENGTH = 200
export const MAX_DETAIL_LENGTH = 1_000
/** All callers without a valid token share this limit, because an attacker can have any number of addresses. */
const ANONYMOUS_LIMIT = { records: 120, windowMs: 60_000 }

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

/** Returns a function that reports whether one more request without a valid token may be logged. */
function limitAnonymousRecords (logger: FastifyBaseLogger): () => boolean {
  let windowEndsAtMs = 0
  let count = 0
  return () => {
    if (performance.now() >= windowEndsAtMs) {
      windowEndsAtMs = performance.now() + ANONYMOUS_LIMIT.windowMs
      count = 0
    }
    count++
    if (count === ANONYMOUS_LIMIT.records + 1) {
      logger.warn({ event: 'request-log-limited' },
        'too many requests without a valid token; for up to a minute, they are logged only at the debug level')
    }
    return count <= ANONYMOUS_LIMIT.records
  }
}

/** Logs one record per response. The query, headers and body are omitted because they may contain secrets. */
export default fp(async app => {
  const mayLogAnonymous = limitAnonymousRecords(app.log)
  app.addHook('onRequest', (request, reply, done) => {
    void reply.header(REQUEST_ID_HEADER, request.id)
    done()
  })
  app.addHook('onResponse', (request, reply, done) => {
    const { joinCaller: caller, joinProblem: problem, log, method, routeOptions, url } = request
    // Fastify's type is wrong: a socket that has closed has no address.
    const ip = request.ip as string | undefined
    const token = caller?.kind === 'known' ? caller.token.id : undefined
    const isNotable = routeOptions.config.isPolled !== true && (hasRole(caller) || mayLogAnonymous())
    log[isNotable ? 'info' : 'debug']({
      method,
      path: shorten(url.split('?')[0] ?? '', MAX_PATH_LENGTH),
      status: reply.statusCode,
      durationMs: Math.round(reply.elapsedTime),
      // Behind a trusted proxy, this comes from a header.
      remoteAddress: ip && shorten(ip, MAX_PATH_LENGTH),
      token,
      reason: problem?.reason,
      detail: problem && shorten(problem.fields.loggedDetail ?? problem.message, MAX_DETAIL_LENGTH)
    }, 'request completed')
    done()
  })
}, { name: 'request-log' })
