/**
 * Authentication. Every request's token is looked up first (a right one's in memory); the routes then say which
 * roles they admit.
 */
import type { FastifyInstance, FastifyRequest, onRequestAsyncHookHandler } from 'fastify'
import type { ViewSource } from '../admission/responses.ts'
import { isTokenExhausted } from '../admission/rules/ownership.ts'
import { authenticateMember } from '../tokens/member-secret.ts'
import type { Authentication, TokenInfo, TokenStore } from '../tokens/store.ts'
import type { AppDeps } from './deps.ts'
import { Problem, requireView } from './problems.ts'

/** As k0s has it: one space, and case matters. */
const BEARER = 'Bearer '

declare module 'fastify' {
  interface FastifyRequest {
    /** What the token store says about the request's bearer token; undefined when it has none. */
    caller: Authentication | undefined
  }
}

export function registerAuthentication (app: FastifyInstance, tokens: TokenStore, views: ViewSource): void {
  app.decorateRequest('caller')
  app.addHook('onRequest', async request => {
    const bearer = getBearerToken(request)
    if (bearer === undefined) return
    request.caller = await authenticateMember(bearer, views.recent) ?? await tokens.authenticate(bearer)
  })
}

export function getBearerToken ({ headers: { authorization } }: FastifyRequest): string | undefined {
  return authorization?.startsWith(BEARER) === true ? authorization.slice(BEARER.length) : undefined
}

/** A route's onRequest hook: only tokens of these roles pass. */
export function requireRole (...roles: ReadonlyArray<TokenInfo['role']>): onRequestAsyncHookHandler {
  return async ({ caller }) => {
    if (caller === undefined) {
      throw new Problem('Unauthorized', 'a bearer token is needed: Authorization: Bearer <id>.<secret>')
    }
    if (caller.kind === 'unavailable') {
      throw new Problem('TokenStoreUnavailable', `the token cannot be checked: ${caller.message}`)
    }
    if (caller.kind === 'unknown') {
      throw new Problem('Unauthorized', 'the token is not known: it is wrong, has expired or was revoked')
    }
    const { id, role } = caller.token
    if (!roles.includes(role)) {
      throw new Problem('WrongRole', `token ${id} has the role ${role}; this needs ${roles.join(' or ')}`)
    }
  }
}

/** The token of a request that has passed {@link requireRole}. */
export function requireToken (request: FastifyRequest): TokenInfo {
  if (request.caller?.kind !== 'known') throw new Problem('Unauthorized', 'a valid token is needed')
  return request.caller.token
}

/**
 * Checks the token again just before it grants CA keys. It may have been revoked while the request was in progress,
 * and a spent token still lets its own member rejoin.
 * @throws Problem, a 503, if the token store or etcd is unavailable
 */
export async function isEntitledToCaKeys (
  request: FastifyRequest, { tokens, views }: Pick<AppDeps, 'tokens' | 'views'>
): Promise<boolean> {
  if (!requireToken(request).caKeys) return false
  const caller = await tokens.authenticate(getBearerToken(request) ?? '')
  if (caller.kind === 'unavailable') throw new Problem('TokenStoreUnavailable', caller.message)
  return caller.kind === 'known' && caller.token.caKeys && !isTokenExhausted(await requireView(views), caller.token)
}
