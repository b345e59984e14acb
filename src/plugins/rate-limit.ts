/**
 * Rate-limits requests with invalid tokens by client address. Valid tokens from the same address are unaffected, and
 * probes without a token still get a 401.
 */
import fastifyRateLimit from '@fastify/rate-limit'
import fp from 'fastify-plugin'
import { Problem } from './problems.ts'

/**
 * Secrets (16 characters from an alphabet of 36) cannot be brute-forced at any rate, so this limit only reduces log
 * noise. For comparison, a k0s joiner with an invalid token sends 10 requests in 51 s.
 */
const MAX_FAILURES_PER_WINDOW = 60
const WINDOW_MS = 60_000
const MAX_TRACKED_ADDRESSES = 10_000
const NO_HEADERS = { 'x-ratelimit-limit': false, 'x-ratelimit-remaining': false, 'x-ratelimit-reset': false }

export default fp(async app => {
  await app.register(fastifyRateLimit, {
    global: false,
    max: MAX_FAILURES_PER_WINDOW,
    timeWindow: WINDOW_MS,
    cache: MAX_TRACKED_ADDRESSES,
    addHeaders: { ...NO_HEADERS, 'retry-after': false },
    addHeadersOnExceeding: NO_HEADERS,
    errorResponseBuilder: (_request, { ttl }) => {
      const retryAfterSeconds = Math.max(1, Math.ceil(ttl / 1000))
      const detail = `more than ${MAX_FAILURES_PER_WINDOW} requests with an invalid token in one minute`
      return new Problem('TooManyRequests', detail, { retryAfterSeconds })
    }
  })
  const countFailure = app.rateLimit()
  // The plugin's per-route hooks run after the role check, so they would miss rejected requests and unknown routes.
  app.addHook('onRequest', async (request, reply) => {
    // A token store outage does not count as an authentication failure.
    const hasInvalidToken = request.caller?.kind === 'unknown'
    if (hasInvalidToken) await countFailure.call(app, request, reply)
  })
}, { name: 'rate-limit', dependencies: ['auth'] })
