/** The token store interface, implemented for etcd and Kubernetes. */
import type { TokenScope } from '../../admission/rules/types.ts'
import type { NewEvent } from '../../admission/state/history.ts'
import type { Result } from '../../lib/result.ts'

/**
 * How long cached tokens stay valid while a store is unreachable, so that operators and Prometheus can diagnose the
 * outage. Controller tokens are excluded, because they grant access to keys and may have been revoked.
 */
export const MAX_STALENESS_MS = 10 * 60_000

export type TokenRole = 'controller' | 'viewer' | 'admin'

/** The caller to which the CA keys are sent, or which passes them on in a new token. */
export interface KeyRecipient {
  /** The source address of the request. */
  readonly address: string
  /** The name under which it joins. */
  readonly node?: string | undefined
}

/** How often a token has given out the CA keys. A repeated request counts again. */
export interface KeyDeliveries {
  readonly count: number
  /** `at` is an RFC 3339 timestamp. */
  readonly last?: KeyRecipient & { readonly at: string } | undefined
}

/** A token's metadata. It never includes the secret. */
export interface TokenInfo extends TokenScope {
  /** `worker` is a Kubernetes bootstrap token with no Lockkeeper role. `member` is a member secret. */
  readonly role: TokenRole | 'worker' | 'member'
  /** The length of `usedBy`. Tracked only if `uses` is set. */
  readonly used: number | undefined
  /** Whether the token grants the CA keys, and therefore full control of the cluster. k0s controllers need them. */
  readonly caKeys: boolean
  /** Set only in a list, and only by a store that records them. */
  readonly caKeyDeliveries?: KeyDeliveries | undefined
  /** An RFC 3339 timestamp, or undefined if the token does not expire. */
  readonly expiresAt: string | undefined
  readonly createdAt: string
  readonly description: string | undefined
}

/** `unavailable` means that the token could not be checked. It must map to 503, never to 401. */
export type Authentication =
  | { readonly kind: 'known', readonly token: TokenInfo }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'unavailable', readonly message: string }

/** `invalid` means that the token was revoked, or has expired, since it was authenticated. */
export type Confirmation =
  | { readonly kind: 'valid' | 'invalid' }
  | { readonly kind: 'unavailable', readonly message: string }

/**
 * `token` is the full `id.secret` value, which is returned only at creation. `isUnsupported` is set if the store cannot
 * enforce a restriction, so that a retry would fail too.
 */
export type CreateTokenResult = Result<{ token: string, info: TokenInfo }> & { readonly isUnsupported?: true }
export type ListTokensResult = Result<{ tokens: readonly TokenInfo[] }>
export type RevokeTokenResult = Result<{ existed: boolean, caKeyDeliveries?: KeyDeliveries }>

export interface TokenSpec {
  readonly role: TokenRole
  /** Undefined if the token does not expire. */
  readonly ttlMs: number | undefined
  readonly node?: string | undefined
  readonly uses?: number | undefined
  /** Undefined selects the store's default: tokens in Kubernetes grant the keys, and those in etcd do not. */
  readonly caKeys?: boolean | undefined
  readonly description?: string | undefined
}

export interface TokenStore {
  /** Verifies a bearer token. Valid tokens are served from a cache, and reads for cache misses are rate-limited. */
  authenticate: (bearer: string) => Promise<Authentication>
  /** Checks that a token is still valid. A request may have been held since its authentication. */
  confirm: (id: string) => Promise<Confirmation>
  /** @param actor for the history. Defaults to the user of this process. */
  create: (spec: TokenSpec, actor?: string) => Promise<CreateTokenResult>
  list: () => Promise<ListTokensResult>
  /**
   * Records that a token is about to give out the CA keys. They may be sent only if the result is `valid`. After a lost
   * response, the record may count a delivery that did not happen.
   */
  recordDelivery: (id: string, recipient: KeyRecipient) => Promise<Confirmation>
  /** Deletes a token, and returns any deliveries. Succeeds even if the token does not exist, or `id` is malformed. */
  revoke: (id: string, actor?: string) => Promise<RevokeTokenResult>
  /**
   * Adds members to the `usedBy` of the tokens that have a use limit. Idempotent; the next call retries a failed write.
   * @param ids the tokens that may have been used
   * @param listUses returns the hexadecimal IDs of all members that have used a token
   */
  recordUses: (ids: ReadonlySet<string>, listUses: (token: TokenScope) => readonly string[]) => Promise<void>
  close: () => void
}

/** Returns the event for a new token. */
export function toCreationEvent (id: string, { role, node, description }: TokenSpec, actor: string): NewEvent {
  const subject = `${role} token ${id}${node === undefined ? '' : ` for ${node}`}`
  return { actor, action: 'token-create', subject, reason: description }
}

/** Reports whether a caller has a token that some route accepts. A worker's is valid only for Kubernetes. */
export function hasRole (caller: Authentication | undefined): boolean {
  return caller?.kind === 'known' && caller.token.role !== 'worker'
}
