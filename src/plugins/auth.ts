/** Authentication and authorization. A global hook authenticates each request, and each route checks the role. */
import type { FastifyInstance, FastifyRequest, onRequestAsyncHookHandler } from 'fastify'
import { isTokenExhausted } from '../admission/rules/ownership.ts'
import { authenticateMember } from '../tokens/member-secret.ts'
import type { Authentication, TokenInfo } from '../tokens/store.ts'
import type { AppDeps } from './services.ts'
import { Problem, requireView } from './problems.ts'

/** As in k0s, the prefix is case-sensitive and has exactly one space. */
const BEARER_PREFIX = 'Bearer '

declare module 'fastify' {
  interface FastifyRequest {
    /** The result of authenticating the bearer token, or undefined if the request has none. */
    caller: Authentication | undefined
  }
}

/** Sets `request.caller` on every request. Rejecting a request is left to {@link requireRole}. */
export function registerAuthentication (
  app: FastifyInstance, { tokens, readRoster }: Pick<AppDeps, 'tokens' | 'readRoster'>
): void {
  app.decorateRequest('caller')
  app.addHook('onRequest', async request => {
    const bearer = getBearerToken(request)
    if (bearer === undefined) return
    request.caller = await authenticateMember(bearer, readRoster) ?? await tokens.authenticate(bearer)
  })
}

/** Returns the bearer token from the Authorization header, if there is one. */
export function getBearerToken ({ headers: { authorization } }: FastifyRequest): string | undefined {
  return authorization?.startsWith(BEARER_PREFIX) === true ? authorization.slice(BEARER_PREFIX.length) : undefined
}

/** Returns an onRequest hook that rejects requests unless their token has one of the given roles. */
export function requireRole (...roles: ReadonlyArray<TokenInfo['role']>): onRequestAsyncHookHandler {
  return async ({ caller }) => {
    if (caller === undefined) {
      throw new Problem('Unauthorized', 'missing bearer token. Send the header `Authorization: Bearer <id>.<secret>`')
    }
    if (caller.kind === 'unavailable') {
      throw new Problem('TokenStoreUnavailable', `cannot verify the token: ${caller.message}`)
    }
    if (caller.kind === 'unknown') {
      throw new Problem('Unauthorized', 'the token is invalid, expired or revoked')
    }
    const { id, role } = caller.token
    if (!roles.includes(role)) {
      throw new Problem('WrongRole', `token ${id} has the role ${role}, but this route requires ${roles.join(' or ')}`)
    }
  }
}

/** Returns the token of a request that has passed {@link requireRole}. */
export function requireToken (request: FastifyRequest): TokenInfo {
  if (request.caller?.kind !== 'known') throw new Problem('Unauthorized', 'a valid token is required')
  return request.caller.token
}

/**
 * Reports whether the request's token still grants access to the CA keys. Call it just before sending them: the token
 * may have been revoked during the request, and an exhausted token is still accepted when its member rejoins.
 * @throws Problem (503) if the token store or etcd is unavailable
 */
export async function isEntitledToCaKeys (
  request: FastifyRequest, { tokens, views }: Pick<AppDeps, 'tokens' | 'views'>
): Promise<boolean> {
  if (!requireToken(request).caKeys) return false
  const caller = await tokens.authenticate(getBearerToken(request) ?? '')
  if (caller.kind === 'unavailable') throw new Problem('TokenStoreUnavailable', caller.message)
  return caller.kind === 'known' && caller.token.caKeys && !isTokenExhausted(await requireView(views), caller.token)
}
