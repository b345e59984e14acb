/** The token store interface, implemented for etcd and Kubernetes. */
import type { TokenScope } from '../admission/rules/types.ts'
import type { Result } from '../lib/result.ts'

export type TokenRole = 'controller' | 'viewer' | 'admin'

/** A token's metadata. It never includes the secret. */
export interface TokenInfo extends TokenScope {
  /** `worker` is a Kubernetes bootstrap token with no Lockkeeper role. `member` is a member secret. */
  readonly role: TokenRole | 'worker' | 'member'
  /** The number of uses so far. Tracked only if `uses` is set. */
  readonly used: number | undefined
  /** Whether the token grants the CA keys, and therefore full control of the cluster. k0s controllers need them. */
  readonly caKeys: boolean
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

/** `exhausted` also covers a token that was revoked or expired after authentication. */
export type RedeemResult =
  | { readonly kind: 'redeemed' | 'exhausted' }
  | { readonly kind: 'unavailable', readonly message: string }

/** `token` is the full `id.secret` value, which is returned only at creation. */
export type CreateTokenResult = Result<{ token: string, info: TokenInfo }>
export type ListTokensResult = Result<{ tokens: readonly TokenInfo[] }>
export type RevokeTokenResult = Result<{ existed: boolean }>

export interface TokenSpec {
  readonly role: TokenRole
  /** Undefined if the token does not expire. */
  readonly ttlMs: number | undefined
  readonly node?: string | undefined
  readonly uses?: number | undefined
  readonly caKeys?: boolean | undefined
  readonly description?: string | undefined
}

export interface TokenStore {
  /** Verifies a bearer token. Valid tokens are served from a cache, and reads for cache misses are rate-limited. */
  authenticate: (bearer: string) => Promise<Authentication>
  /**
   * Consumes one use of a token. Idempotent per joiner, so retries do not consume further uses.
   * @param isDryRun if true, returns the outcome without consuming a use
   */
  redeem: (id: string, joiner: Redeemer, isDryRun: boolean) => Promise<RedeemResult>
  create: (spec: TokenSpec) => Promise<CreateTokenResult>
  list: () => Promise<ListTokensResult>
  /** Deletes a token. Succeeds even if the token does not exist, or `id` is malformed. */
  revoke: (id: string) => Promise<RevokeTokenResult>
  /** Permanently revokes exhausted tokens' access to the CA keys. Idempotent; the next call retries a failed write. */
  retire: (isExhausted: (token: TokenInfo) => boolean) => Promise<void>
  close: () => void
}

/** Identifies the joiner that redeems a token. */
export interface Redeemer {
  readonly node: string
  readonly peerUrl: string
}
