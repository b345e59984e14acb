/**
 * Encodes and decodes Kubernetes bootstrap tokens: the Secrets named `bootstrap-token-<id>` in kube-system. Validation
 * follows k0s, which reads the same Secrets.
 */
import type { Result } from '../../lib/result.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import type { TokenRole, TokenInfo } from './store.ts'
import { hashSecret, isTokenId, parseToken } from './token.ts'
import type { TokenParts } from './token.ts'

export const SECRET_TYPE = 'bootstrap.kubernetes.io/token'
const NAME_PREFIX = 'bootstrap-token-'

/** The relevant fields of a Secret, with `data` already base64-decoded. */
export interface BootstrapSecret {
  readonly name: string
  readonly createdAt: string
  readonly data: Readonly<Record<string, string>>
}

/** Maps usage keys to roles. The first key that is set to "true" determines the role. */
const USAGES: ReadonlyArray<readonly [key: string, role: TokenRole]> = [
  ['usage-bootstrap-controller-join', 'controller'],
  // The only usage key written by k0s up to 1.32.0, and by k0smotron.
  ['usage-controller-join', 'controller'],
  ['usage-lockkeeper-admin', 'admin'],
  ['usage-lockkeeper-viewer', 'viewer']
]

/** Accepts any UTC offset, because k0smotron writes local time. */
const RFC_3339 = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/

/** Returns the name of the Secret that stores the token with this ID. */
export function secretName (id: string): string {
  return NAME_PREFIX + id
}

export interface HashedToken {
  readonly info: TokenInfo
  /** The hash of the token secret. */
  readonly hash: string
}

/** Validates a Secret and returns the token that it stores. */
export function decodeSecret ({ name, createdAt, data }: BootstrapSecret): Result<HashedToken> {
  const { 'token-id': id = '', 'token-secret': secret = '', expiration = '', description } = data
  if (!isTokenId(id)) return { ok: false, message: 'token-id must match [a-z0-9]{6}' }
  if (name !== secretName(id)) return { ok: false, message: `the Secret name does not match token-id ${id}` }
  if (parseToken(`${id}.${secret}`) === undefined) return { ok: false, message: 'token-secret must match [a-z0-9]{16}' }
  if (expiration !== '' && (!RFC_3339.test(expiration) || parseTimestamp(expiration) === undefined)) {
    return { ok: false, message: `expiration is not a timestamp like 2030-01-31T12:00:00Z: ${expiration.slice(0, 40)}` }
  }
  const role = USAGES.find(([key]) => data[key] === 'true')?.[1] ?? 'worker'
  return {
    ok: true,
    hash: hashSecret(secret),
    info: {
      id,
      role,
      node: undefined,
      uses: undefined,
      used: undefined,
      // A k0s controller cannot start without the CA keys, and an admin token can create a controller token.
      caKeys: role === 'controller' || role === 'admin',
      expiresAt: expiration === '' ? undefined : new Date(expiration).toISOString(),
      createdAt,
      description
    }
  }
}

/** Builds the Secret for a token. For controllers, it matches what `k0s token create --role controller` writes. */
export function encodeSecret (
  { id, secret }: TokenParts, role: TokenRole, expiresAtMs: number | undefined, description: string
): Omit<BootstrapSecret, 'createdAt'> {
  return {
    name: secretName(id),
    data: {
      'token-id': id,
      'token-secret': secret,
      description,
      // Truncate to whole seconds, as Go does.
      ...expiresAtMs === undefined ? {} : { expiration: new Date(expiresAtMs).toISOString().replace(/\.\d+Z$/, 'Z') },
      ...Object.fromEntries(USAGES.filter(([, usageRole]) => usageRole === role).map(([key]) => [key, 'true']))
    }
  }
}
