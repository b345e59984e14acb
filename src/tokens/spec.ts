/** A token as somebody asks for it, on the command line or over HTTP. */
import { validateNodeName } from '../admission/rules/peer-url.ts'
import { formatDuration, parseDuration } from '../lib/duration.ts'
import type { TokenSpec, Role } from './store.ts'

/** Long enough to bring some controllers up, short enough for a token that was left in a terminal. */
export const DEFAULT_TTL = '1h'
/** etcd ends its leases a second or two late. */
const MIN_TTL_MS = 10_000
/** A token for longer than this should be one that does not expire. */
const MAX_TTL_MS = 365 * 24 * 3_600_000

export interface TokenRequest {
  readonly role?: Role
  /** As people write it; 0 for ever. */
  readonly ttl?: string
  readonly uses?: number
  readonly node?: string
  readonly caKeys?: boolean
  readonly description?: string
}

export interface InvalidField {
  readonly field: keyof TokenRequest
  readonly message: string
}

export function parseTokenRequest (wanted: TokenRequest): TokenSpec | InvalidField {
  const { role = 'controller', ttl = DEFAULT_TTL, uses, node, caKeys, description } = wanted
  const badNode = node === undefined ? undefined : validateNodeName(node)
  if (badNode !== undefined) return { field: 'node', message: badNode }
  if (uses !== undefined && !(Number.isInteger(uses) && uses > 0 && uses < 1e6)) {
    return { field: 'uses', message: 'it must be a whole number, at least 1' }
  }
  const parsed = parseDuration(ttl)
  if (!parsed.ok) return { field: 'ttl', message: parsed.message }
  if (parsed.ms !== 0 && (parsed.ms < MIN_TTL_MS || parsed.ms > MAX_TTL_MS)) {
    const range = `from ${formatDuration(MIN_TTL_MS)} to ${formatDuration(MAX_TTL_MS)}`
    return { field: 'ttl', message: `it must be ${range}, or 0 for a token that does not expire` }
  }
  return { role, ttlMs: parsed.ms === 0 ? undefined : parsed.ms, uses, node, caKeys, description }
}
