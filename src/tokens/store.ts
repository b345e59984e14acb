/** What the rest of the program needs of a token store. */

export type Role = 'controller' | 'viewer' | 'admin'

/** All that is known of a token but its secret, which is stored hashed and never shown again. */
export interface TokenInfo {
  /** `[a-z0-9]{6}`: what may be shown and logged. */
  readonly id: string
  /** worker: a token of Kubernetes that is for something else. member: the secret of a membership. */
  readonly role: Role | 'worker' | 'member'
  /** The only node that may use it; undefined for any. */
  readonly node: string | undefined
  /** How many memberships it may make; undefined for any number. */
  readonly uses: number | undefined
  /** Undefined where nobody counts. */
  readonly used: number | undefined
  /** Whether its joiners get the CAs' keys, and with them the whole control plane. k0s controllers need them. */
  readonly caKeys: boolean
  /** RFC 3339; undefined when it does not expire. */
  readonly expiresAt: string | undefined
  readonly createdAt: string
  readonly description: string | undefined
}

/** unavailable: the store cannot be asked, which is a 503 and never a 401. */
export type Authentication =
  | { readonly kind: 'known', readonly token: TokenInfo }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'unavailable', readonly message: string }

/** used-up: or revoked, or expired, since it was shown. */
export type RedeemResult =
  | { readonly kind: 'redeemed' | 'exhausted' }
  | { readonly kind: 'unavailable', readonly message: string }

type Failed = { readonly ok: false, readonly message: string }

/** `token` is the whole of it, `id.secret`, and is seen this once. */
export type CreateTokenResult = { readonly ok: true, readonly token: string, readonly info: TokenInfo } | Failed
export type ListTokensResult = { readonly ok: true, readonly tokens: readonly TokenInfo[] } | Failed
export type RevokeTokenResult = { readonly ok: true, readonly existed: boolean } | Failed

export interface TokenSpec {
  readonly role: Role
  /** Milliseconds; undefined for a token that does not expire. */
  readonly ttlMs: number | undefined
  readonly node?: string | undefined
  readonly uses?: number | undefined
  readonly caKeys?: boolean | undefined
  readonly description?: string | undefined
}

export interface TokenStore {
  /** Tells whose bearer token this is, from memory where it is known: neither a crowd nor a guesser becomes a load. */
  authenticate: (bearer: string) => Promise<Authentication>
  /**
   * Counts one use for this joiner; asking again costs it none, for one use is one membership.
   * @param isTrial says what would be, and counts nothing
   */
  redeem: (id: string, joiner: Redeemer, isTrial: boolean) => Promise<RedeemResult>
  create: (token: TokenSpec) => Promise<CreateTokenResult>
  list: () => Promise<ListTokensResult>
  /** Succeeds as well when there is no such token. */
  revoke: (id: string) => Promise<RevokeTokenResult>
  /** Permanently withdraws the CA keys from spent tokens. Idempotent; the next call retries a failed write. */
  retire: (isSpent: (token: TokenInfo) => boolean) => Promise<void>
  close: () => void
}

export interface Redeemer {
  readonly node: string
  readonly peerUrl: string
}
