/** Lets an application's `authenticate` take the place of the token store. */
import type { FastifyRequest } from 'fastify'
import type { Authentication, TokenInfo, TokenRole } from '../../api/tokens/store.ts'
import { asText, OptionReader } from '../../lib/option-reader.ts'
import { waitAtMost } from '../../lib/poll.ts'

/** It also runs under the join lock, where it holds up every other joiner. */
const TIMEOUT_MS = 3_000
/** As @fastify/jwt and @fastify/bearer-auth throw them. Any other error is no evidence against the caller. */
const REFUSAL_STATUSES: readonly unknown[] = [400, 401, 403]
const ROLES: readonly TokenRole[] = ['controller', 'viewer', 'admin']
/** No ID of a token or a member has a colon, so a caller cannot pass as the owner of their joins. */
const ID_PREFIX = 'app:'

/** Returns a function that never rejects, and that reveals none of the application's errors to the caller. */
export function adaptAuthenticate (
  authenticate: (request: FastifyRequest) => unknown
): (request: FastifyRequest) => Promise<Authentication> {
  async function identify (request: FastifyRequest): Promise<Authentication> {
    const caller = await authenticate(request)
    const isRefused = caller === undefined || caller === null || caller === false
    return isRefused ? { kind: 'unknown' } : { kind: 'known', token: toToken(caller) }
  }

  return async request => {
    try {
      const authentication = await waitAtMost(TIMEOUT_MS, identify(request))
      if (authentication !== undefined) return authentication
      request.log.error(`authenticate gave no result within ${TIMEOUT_MS} ms`)
    } catch (error) {
      if (isRefusal(error)) return { kind: 'unknown' }
      request.log.error({ err: error }, 'authenticate failed')
    }
    return { kind: 'unavailable', message: 'the server\'s authentication failed. Its log has the cause' }
  }
}

/** Returns the `id` that `authenticate` gave, or the ID of a token or a member as it is. */
export function toCallerId (tokenId: string): string {
  return tokenId.startsWith(ID_PREFIX) ? tokenId.slice(ID_PREFIX.length) : tokenId
}

function isRefusal (error: unknown): boolean {
  return error instanceof Object && 'statusCode' in error && REFUSAL_STATUSES.includes(error.statusCode)
}

/** @throws Error if the result is not a `Caller` */
function toToken (caller: unknown): TokenInfo {
  const { id, role, node } = caller as Readonly<Record<string, unknown>>
  const fields = new OptionReader({ id, role, node }, ['id', 'role', 'node'], 'caller')
  return {
    id: ID_PREFIX + fields.required('id', asId),
    role: fields.required('role', asRole),
    node: fields.optional('node', asText),
    caKeys: false,
    uses: undefined,
    used: undefined,
    expiresAt: undefined,
    createdAt: '',
    description: undefined
  }
}

function asId (value: unknown): string {
  const id = Number.isSafeInteger(value) ? String(value) : value
  if (typeof id === 'string' && /^[!-~]{1,128}$/.test(id)) return id
  throw new TypeError('Expected an integer, or up to 128 printable ASCII characters without spaces')
}

function asRole (value: unknown): TokenRole {
  const role = ROLES.find(candidate => candidate === value)
  if (role !== undefined) return role
  throw new TypeError(`Expected one of ${ROLES.join(', ')}`)
}
