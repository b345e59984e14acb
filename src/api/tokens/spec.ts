import { validateNodeName } from '../../admission/rules/peer-url.ts'
import { formatDuration, parseDuration } from '../../lib/duration.ts'
import type { TokenRole, TokenSpec } from './store.ts'

/** Long enough to bring up a few controllers, and short enough to limit the damage from a leaked token. */
export const DEFAULT_TTL = '1h'
/** A token with a shorter TTL could expire before it is used, or by the difference between two hosts' clocks. */
const MIN_TTL_MS = 10_000
/** For anything longer, use a token that does not expire. */
const MAX_TTL_MS = 365 * 24 * 3_600_000

export interface TokenRequest {
  readonly role?: TokenRole
  /** A duration such as `1h30m`, or `0` for no expiry. */
  readonly ttl?: string
  readonly uses?: number
  readonly node?: string
  readonly caKeys?: boolean | undefined
  readonly description?: string
}

interface InvalidField {
  readonly field: keyof TokenRequest
  readonly message: string
}

/** Validates a request and applies defaults. Returns the token spec, or the first invalid field. */
export function parseTokenRequest (request: TokenRequest): TokenSpec | InvalidField {
  const { role = 'controller', ttl = DEFAULT_TTL, uses, node, caKeys, description } = request
  if (role !== 'controller' && (uses !== undefined || node !== undefined)) {
    const field = uses === undefined ? 'node' : 'uses'
    return { field, message: `limits joins, so it applies only to the role controller, not to ${role}` }
  }
  if (role === 'viewer' && caKeys === true) return { field: 'caKeys', message: 'a viewer cannot use the CA keys' }
  const nodeError = node === undefined ? undefined : validateNodeName(node)
  if (nodeError !== undefined) return { field: 'node', message: nodeError }
  if (uses !== undefined && !(Number.isInteger(uses) && uses > 0 && uses < 1e6)) {
    return { field: 'uses', message: 'must be an integer from 1 to 999999' }
  }
  const parsed = parseDuration(ttl)
  if (!parsed.ok) return { field: 'ttl', message: parsed.message }
  if (parsed.ms !== 0 && (parsed.ms < MIN_TTL_MS || parsed.ms > MAX_TTL_MS)) {
    const range = `from ${formatDuration(MIN_TTL_MS)} to ${formatDuration(MAX_TTL_MS)}`
    return { field: 'ttl', message: `must be ${range}, or 0 for a token that does not expire` }
  }
  return { role, ttlMs: parsed.ms === 0 ? undefined : parsed.ms, uses, node, caKeys, description }
}
