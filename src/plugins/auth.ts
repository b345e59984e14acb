/** Authenticates every request. Rejecting a request is left to the rate limit and to the role check. */
import type { FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { isTokenExhausted } from '../admission/rules/ownership.ts'
import { unmapIPv4 } from '../lib/net.ts'
import { authenticateMember, isMemberToken } from '../tokens/member-secret.ts'
import type { Authentication, TokenInfo } from '../tokens/store.ts'
import { parseToken } from '../tokens/token.ts'
import { Problem, requireView } from './problems.ts'

/** As in k0s, the prefix is case-sensitive and has exactly one space. */
const BEARER_PREFIX = 'Bearer '

declare module 'fastify' {
  interface FastifyRequest {
    /** The result of authenticating the bearer token, or undefined if the request has none. */
    caller: Authentication | undefined
  }
}

export default fp(async app => {
  const rosters = { readCached: app.cluster.readRoster, readFresh: app.admission.refreshThrottled }
  app.decorateRequest('caller')
  app.addHook('onRequest', async request => {
    const bearer = getBearerToken(request)
    if (bearer === undefined) return
    request.caller = await authenticateMember(bearer, rosters) ?? await app.tokens.authenticate(bearer)
  })
}, { name: 'auth', dependencies: ['services'] })

/** Returns the bearer token from the Authorization header, if there is one. */
export function getBearerToken ({ headers: { authorization } }: FastifyRequest): string | undefined {
  return authorization?.startsWith(BEARER_PREFIX) === true ? authorization.slice(BEARER_PREFIX.length) : undefined
}

/**
 * Returns the request's token.
 * @throws Problem (401) if it is missing or invalid, or (503) if the token store is unavailable
 */
export function requireToken (request: FastifyRequest): TokenInfo {
  const { caller } = request
  switch (caller?.kind) {
    case undefined:
      throw new Problem('Unauthorized', 'missing bearer token. Send the header `Authorization: Bearer <id>.<secret>`')
    case 'unavailable':
      throw new Problem('TokenStoreUnavailable', `cannot verify the token: ${caller.message}`)
    case 'unknown':
      throw new Problem('Unauthorized', explainUnknownToken(getBearerToken(request) ?? ''))
    case 'known':
      return caller.token
  }
}

/** Depends only on the token's format, so it reveals nothing about which tokens or members exist. */
function explainUnknownToken (bearer: string): string {
  if (parseToken(bearer) !== undefined) return 'the token is invalid, expired or revoked'
  if (isMemberToken(bearer)) return 'no member has this ID and secret. It may have been evicted or removed'
  return 'the token is not of the form <id>.<secret>. Create one with ' +
    '`lockkeeper token create --role ROLE --format bearer`'
}

/**
 * Reports whether the request's token still grants access to the CA keys. Call it just before sending them: the token
 * may have been revoked during the request, and an exhausted token is still accepted when its member rejoins.
 * @throws Problem (503) if the token store or etcd is unavailable
 */
export async function isEntitledToCaKeys (request: FastifyRequest): Promise<boolean> {
  const { tokens, admission: { views } } = request.server
  if (!requireToken(request).caKeys) return false
  const caller = await tokens.authenticate(getBearerToken(request) ?? '')
  if (caller.kind === 'unavailable') throw new Problem('TokenStoreUnavailable', caller.message)
  return caller.kind === 'known' && caller.token.caKeys && !isTokenExhausted(await requireView(views), caller.token)
}

/**
 * Records that the request's token gives out the CA keys. Call it before they are sent, or passed on in a new token.
 * @param node the name under which the caller joins
 * @throws Problem (401) if the token has been revoked, or (503) if the record cannot be written
 */
export async function recordKeyDelivery (request: FastifyRequest, node?: string): Promise<void> {
  const { id } = requireToken(request)
  const recorded = await request.server.tokens.recordDelivery(id, { address: unmapIPv4(request.ip), node })
  if (recorded.kind === 'unavailable') throw new Problem('TokenStoreUnavailable', recorded.message)
  if (recorded.kind === 'invalid') throw new Problem('Unauthorized', `token ${id} was revoked`)
}
