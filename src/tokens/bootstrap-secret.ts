/**
 * Join tokens as Kubernetes and k0s keep them: Secrets `bootstrap-token-<id>` in kube-system. The rules are those of
 * k0s, which reads the same Secrets.
 */
import type { Role, TokenInfo } from './store.ts'
import { hashSecret, isTokenId, parseToken } from './token.ts'
import type { TokenParts } from './token.ts'

export const SECRET_TYPE = 'bootstrap.kubernetes.io/token'
const NAME_PREFIX = 'bootstrap-token-'

/** A Secret as far as it matters here, its data as text. */
export interface BootstrapSecret {
  readonly name: string
  readonly createdAt: string
  readonly data: Readonly<Record<string, string>>
}

/** The keys that say what a token is for, the value being "true"; the first that matches counts. */
const USAGES: ReadonlyArray<readonly [key: string, role: Role]> = [
  ['usage-bootstrap-controller-join', 'controller'],
  // All that k0s wrote up to 1.32.0, and k0smotron still writes.
  ['usage-controller-join', 'controller'],
  ['usage-lockkeeper-admin', 'admin'],
  ['usage-lockkeeper-viewer', 'viewer']
]

/** RFC 3339: the zone may be any (k0smotron writes the local one). */
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/

export function secretName (id: string): string {
  return NAME_PREFIX + id
}

export interface HashedToken {
  readonly info: TokenInfo
  /** Of its secret. */
  readonly hash: string
}

/** @returns why it is no token, as a sentence, when it is none */
export function decodeSecret ({ name, createdAt, data }: BootstrapSecret): HashedToken | string {
  const { 'token-id': id = '', 'token-secret': secret = '', expiration = '', description } = data
  if (!isTokenId(id)) return 'its token-id is not six of a-z and 0-9'
  if (name !== secretName(id)) return `its name does not match its token-id, ${id}`
  if (parseToken(`${id}.${secret}`) === undefined) return 'its token-secret is not sixteen of a-z and 0-9'
  if (expiration !== '' && (!TIME.test(expiration) || Number.isNaN(Date.parse(expiration)))) {
    return `its expiration is not a time such as 2030-01-31T12:00:00Z: ${expiration.slice(0, 40)}`
  }
  return {
    hash: hashSecret(secret),
    info: {
      id,
      role: USAGES.find(([key]) => data[key] === 'true')?.[1] ?? 'worker',
      node: undefined,
      uses: undefined,
      used: undefined,
      // Its contract: without the keys no k0s controller starts.
      caKeys: true,
      expiresAt: expiration === '' ? undefined : new Date(expiration).toISOString(),
      createdAt,
      description
    }
  }
}

/** A controller's is what `k0s token create --role controller` makes. */
export function encodeSecret (
  { id, secret }: TokenParts, role: Role, expiresAtMs: number | undefined, description: string
): Omit<BootstrapSecret, 'createdAt'> {
  return {
    name: secretName(id),
    data: {
      'token-id': id,
      'token-secret': secret,
      description,
      // As Go writes it: to the second.
      ...expiresAtMs === undefined ? {} : { expiration: new Date(expiresAtMs).toISOString().replace(/\.\d+Z$/, 'Z') },
      ...Object.fromEntries(USAGES.filter(([, of]) => of === role).map(([key]) => [key, 'true']))
    }
  }
}
