/** Authenticates every request. Rejecting a request is left to the rate limit and to the role check. */
import { isDeepStrictEqual } from 'node:util'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { isTokenExhausted } from '../../admission/rules/ownership.ts'
import { memberIdFromHex } from '../../lib/etcd.ts'
import { unmapIPv4 } from '../../lib/net.ts'
import type { KeyAccess } from '../tokens/key-grant.ts'
import { authenticateMember, isMemberToken, recognizeMember } from '../tokens/member-secret.ts'
import type { Authentication, Confirmation, TokenInfo } from '../tokens/store.ts'
import { parseToken } from '../tokens/token.ts'
import { Problem, requireView } from './problems.ts'

/** As in k0s, the prefix is case-sensitive and has exactly one space. */
const BEARER_PREFIX = 'Bearer '

declare module 'fastify' {
  interface FastifyRequest {
    /** The result of the authentication, or undefined if the request has no bearer token. */
    joinCaller: Authentication | undefined
  }
}

export default fp(async app => {
  const { admission, cluster, tokens, authenticate } = app.joinServices
  const rosters = { readCached: cluster.readRoster, readFresh: admission.refreshThrottled }
  app.decorateRequest('joinCaller')
  app.addHook('onRequest', async request => {
    const bearer = getBearerToken(request)
    if (bearer === undefined) return
    const identifyMember = expectsMember(request, bearer) ? authenticateMember : recognizeMember
    request.joinCaller = await identifyMember(bearer, rosters)
    if (authenticate === undefined) request.joinCaller ??= await tokens.authenticate(bearer)
  })
  if (authenticate === undefined) return
  addAccessHook(app, async request => {
    // A probe must not depend on the application's user database.
    if (request.routeOptions.config.roles !== 'public') request.joinCaller ??= await authenticate(request)
  })
}, { name: 'lockkeeper-auth' })

/**
 * Reports whether a token in the format of a member's can only be one. An application's keys may have that format too,
 * so there it takes a request that only a member sends: for a certificate, or about the member in the token.
 */
function expectsMember ({ server, routeOptions, params }: FastifyRequest, bearer: string): boolean {
  if (server.joinServices.authenticate === undefined) return true
  const { roles = [] } = routeOptions.config
  if (roles === 'public' || !roles.includes('member')) return false
  const { id } = params as { readonly id?: string }
  return id === undefined || bearer.startsWith(`${id}.`)
}

/**
 * Adds a hook that identifies or rejects a caller. It runs before the body is read, unless an application authenticates
 * the callers. That may depend on any of its own hooks, so it runs after them.
 */
export function addAccessHook (
  app: FastifyInstance, hook: (request: FastifyRequest, reply: FastifyReply) => Promise<void>
): void {
  if (app.joinServices.authenticate === undefined) app.addHook('onRequest', hook)
  else app.addHook('preHandler', hook)
}

/** Returns the bearer token from the Authorization header, if there is one. */
export function getBearerToken ({ headers: { authorization } }: FastifyRequest): string | undefined {
  return authorization?.startsWith(BEARER_PREFIX) === true ? authorization.slice(BEARER_PREFIX.length) : undefined
}

/**
 * Returns the request's token.
 * @throws Problem (401) if it is missing or invalid, or (503) if the token store is unavailable
 */
export function requireToken (request: FastifyRequest): TokenInfo {
  const caller = request.joinCaller
  switch (caller?.kind) {
    case undefined:
      throw new Problem('Unauthorized', 'missing bearer token. Send the header `Authorization: Bearer <id>.<secret>`')
    case 'unavailable':
      throw new Problem('TokenStoreUnavailable', `cannot verify the token: ${caller.message}`)
    case 'unknown':
      throw new Problem('Unauthorized', explainRejection(request))
    case 'known':
      return caller.token
  }
}

/**
 * Like {@link requireToken}, for a route about one member.
 * @throws Problem (403) if the caller is another member
 */
export function requireAccessToMember (request: FastifyRequest, hexMemberId: string): TokenInfo {
  const token = requireToken(request)
  if (token.role !== 'member' || memberIdFromHex(token.id) === memberIdFromHex(hexMemberId)) return token
  throw new Problem('WrongRole', `the secret of member ${token.id} applies only to that member. Use an admin token`)
}

/** Depends only on the token's format, so it reveals nothing about which tokens or members exist. */
function explainRejection (request: FastifyRequest): string {
  const bearer = getBearerToken(request) ?? ''
  const isFormerMember = isMemberToken(bearer) && expectsMember(request, bearer)
  if (isFormerMember) return 'no member has this ID and secret. It may have been evicted or removed'
  if (request.server.joinServices.authenticate !== undefined) return 'the credentials are missing or were not accepted'
  if (parseToken(bearer) !== undefined) return 'the token is invalid, expired or revoked'
  return 'the token is not of the form <id>.<secret>. Create one with ' +
    '`lockkeeper token create --role ROLE --format bearer`'
}

/** Checks that the caller of a held request is still authorized. */
export async function confirmCaller (request: FastifyRequest): Promise<Confirmation> {
  const { tokens, authenticate } = request.server.joinServices
  const token = requireToken(request)
  if (authenticate === undefined) return tokens.confirm(token.id)
  const caller = await authenticate(request)
  if (caller.kind === 'unavailable') return caller
  return { kind: caller.kind === 'known' && isDeepStrictEqual(caller.token, token) ? 'valid' : 'invalid' }
}

/**
 * Reads the request's token again, for the rules in `key-grant.ts`. Call it just before sending the CA keys, because
 * the token may have been revoked during the request. It never returns more access than the request arrived with.
 * @throws Problem (503) if the token store or etcd is unavailable
 */
export async function readKeyAccess (request: FastifyRequest): Promise<KeyAccess> {
  const { tokens, admission: { views } } = request.server.joinServices
  const presented = requireToken(request)
  if (!presented.caKeys) return { token: presented, isExhausted: false }
  const caller = await tokens.authenticate(getBearerToken(request) ?? '')
  if (caller.kind === 'unavailable') throw new Problem('TokenStoreUnavailable', caller.message)
  if (caller.kind === 'unknown') return { token: undefined, isExhausted: false }
  return { token: caller.token, isExhausted: isTokenExhausted(await requireView(views), caller.token) }
}

/**
 * Records that the request's token gives out the CA keys. Call it before they are sent, or passed on in a new token.
 * @param node the name under which the caller joins
 * @throws Problem (401) if the token has been revoked, or (503) if the record cannot be written
 */
export async function recordKeyDelivery (request: FastifyRequest, node?: string): Promise<void> {
  const { id } = requireToken(request)
  const recorded = await request.server.joinServices.tokens.recordDelivery(id, { address: unmapIPv4(request.ip), node })
  if (recorded.kind === 'unavailable') throw new Problem('TokenStoreUnavailable', recorded.message)
  if (recorded.kind === 'invalid') throw new Problem('Unauthorized', `token ${id} was revoked`)
}
