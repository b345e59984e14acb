/** Decides who gets which CA keys. */
import type { TokenInfo } from './store.ts'

export interface KeyAccess {
  /** The caller's token as it is stored now. Undefined if it has expired, or was revoked. */
  readonly token: Pick<TokenInfo, 'caKeys'> | undefined
  /** True if the token has reached its use limit. It is still accepted when its member rejoins. */
  readonly isExhausted: boolean
}

/** The secrets in the response to a join. Every joiner gets the certificate of the etcd CA. */
export interface KeyGrant {
  readonly etcdCaKey: boolean
  /** The cluster CA with its key, and the service account keys. */
  readonly clusterCa: boolean
}

/** Reports whether a caller may have the CA keys, or pass them on in a new token. */
export function isEntitledToCaKeys ({ token, isExhausted }: KeyAccess): boolean {
  return token !== undefined && token.caKeys && !isExhausted
}

/** Returns the secrets that a joiner gets. */
export function decideKeyGrant (access: KeyAccess, joiner: { readonly hasMemberSecret: boolean }): KeyGrant {
  const isEntitled = isEntitledToCaKeys(access)
  // k0s sends no member secret, and fetches the cluster CA from /v1beta1/ca instead.
  return { etcdCaKey: isEntitled, clusterCa: isEntitled && joiner.hasMemberSecret }
}
