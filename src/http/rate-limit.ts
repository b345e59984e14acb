/**
 * Limits the guessing of tokens. Only wrong tokens count, by address: a valid one is never refused because of its
 * neighbours, and a probe without a token gets the 401 that it expects. @fastify/rate-limit would hook into each route,
 * behind authentication, and miss what fails there; a global hook sees every request, also for unknown routes.
 */
import fastifyRateLimit from '@fastify/rate-limit'
import type { FastifyInstance } from 'fastify'
import { Problem } from './problems.ts'

/**
 * A secret of 16 characters out of 36 cannot be guessed at any rate: this only keeps the log quiet. A k0s joiner with a
 * wrong token asks 10 times in 51 s.
 */
const MAX_A_WINDOW = 60
const WINDOW_MS = 60_000
/** How many addresses are remembered. */
const ADDRESSES = 10_000
const NO_HEADERS = { 'x-ratelimit-limit': false, 'x-ratelimit-remaining': false, 'x-ratelimit-reset': false }

export async function limitAuthFailures (app: FastifyInstance): Promise<void> {
  await app.register(fastifyRateLimit, {
    global: false,
    max: MAX_A_WINDOW,
    timeWindow: WINDOW_MS,
    cache: ADDRESSES,
    // Tokens that the store cannot check at the moment are no guesses.
    allowList: request => request.caller?.kind !== 'unknown',
    addHeaders: { ...NO_HEADERS, 'retry-after': false },
    addHeadersOnExceeding: NO_HEADERS,
    errorResponseBuilder: (_request, { ttl }) => {
      const retryAfterS = Math.max(1, Math.ceil(ttl / 1000))
      return new Problem('TooManyRequests', `more than ${MAX_A_WINDOW} wrong tokens a minute`, { retryAfterSeconds: retryAfterS })
    }
  })
  app.addHook('onRequest', app.rateLimit())
}
