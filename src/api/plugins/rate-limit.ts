/**
 * The rate limits, which each server counts separately. A route selects one in `config.rateLimit`.
 *
 * Behind a TCP load balancer, all clients have the same address. So a request with a valid token counts against that
 * token, and never against its address: a flood without a token cannot lock out a joiner.
 */
import fastifyRateLimit from '@fastify/rate-limit'
import type { RateLimitOptions } from '@fastify/rate-limit'
import type { FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { addAccessHook } from './auth.ts'
import { Problem } from './problems.ts'

const NO_HEADERS = { 'x-ratelimit-limit': false, 'x-ratelimit-remaining': false, 'x-ratelimit-reset': false }
/** Every limit states these, because it would otherwise inherit those of another application's limiter. */
const LIMITER_OPTIONS = {
  hook: 'onRequest',
  keyGenerator: identifyCaller,
  allowList: () => false,
  ban: -1,
  continueExceeding: false,
  exponentialBackoff: false,
  // An outage of that limiter's store must not stop the joins.
  skipOnError: true,
  addHeaders: { ...NO_HEADERS, 'retry-after': false },
  addHeadersOnExceeding: NO_HEADERS
} as const

/**
 * Secrets (16 characters from an alphabet of 36) cannot be brute-forced at any rate, so this limit only tells a
 * misconfigured client to back off. For comparison, a k0s joiner with an invalid token sends 10 requests in 51 s.
 */
const INVALID_TOKEN_LIMIT = defineLimit(60, 60, 'requests with an invalid token')
/** For each public page and its assets. */
export const PAGE_LIMIT = defineLimit(120, 60, 'requests for this page')
/** For each route that uses a CA key. A member needs two certificates per renewal. */
export const SIGNING_LIMIT = defineLimit(120, 60, 'signing requests')
/**
 * For each route that other servers poll without a token. Each polls every 2 s, and all may be behind one NAT.
 * The window is short, so that a recovery can continue soon after a flood.
 */
export const PEER_LIMIT = defineLimit(200, 10, 'requests for this route')

/**
 * Returns the limit for requests that make the server connect to an address that the caller chooses. It counts per
 * token and target, so any number of joiners can share a token.
 * @param findTarget receives a validated request, and returns undefined to exempt it
 */
export function limitOutboundProbes (findTarget: (request: FastifyRequest) => string | undefined): RateLimitOptions {
  return {
    ...defineLimit(200, 10, 'requests to connect to this peer address'),
    hook: 'preHandler',
    allowList: request => findTarget(request) === undefined,
    keyGenerator: request => `${identifyCaller(request)} ${findTarget(request) ?? ''}`
  }
}

function defineLimit (max: number, windowSeconds: number, description: string): RateLimitOptions {
  return {
    ...LIMITER_OPTIONS,
    max,
    timeWindow: windowSeconds * 1_000,
    errorResponseBuilder: (_request, { ttl }) => {
      const retryAfterSeconds = Math.max(1, Math.ceil(ttl / 1_000))
      return new Problem('TooManyRequests', `more than ${max} ${description} in ${windowSeconds} s`, {
        retryAfterSeconds
      })
    }
  }
}

/** The plugin would group IPv6 addresses by subnet, so that any host in a cluster's subnet could silence its peers. */
function identifyCaller (request: FastifyRequest): string {
  const caller = request.joinCaller
  return caller?.kind === 'known' ? `token ${caller.token.id}` : `address ${request.ip}`
}

export default fp(async app => {
  // An application's own limiter applies `config.rateLimit` already, and keeps separate counters for each route.
  if (!app.hasPlugin('@fastify/rate-limit')) await app.register(fastifyRateLimit, { global: false })
  app.addHook('onRoute', ({ method, url, config }) => {
    const isUndeclared = config?.roles === 'public' && config.rateLimit === undefined
    if (isUndeclared) throw new Error(`public route ${String(method)} ${url} does not declare config.rateLimit`)
  })

  const countInvalidToken = app.rateLimit(INVALID_TOKEN_LIMIT)
  // The plugin's per-route hooks run after the role check, so they would miss rejected requests and unknown routes.
  addAccessHook(app, async (request, reply) => {
    // A token store outage does not count, and nor does a missing token: some health checks expect k0s's 401.
    const isRejected = request.joinCaller?.kind === 'unknown' && request.routeOptions.config.roles !== 'public'
    if (isRejected) await countInvalidToken.call(app, request, reply)
  })
}, { name: 'lockkeeper-rate-limit', dependencies: ['lockkeeper-auth'] })
