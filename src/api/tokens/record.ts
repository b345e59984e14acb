/** The format of token records in etcd, and the seal that protects access to the CA keys. */
import { createHmac, createPrivateKey } from 'node:crypto'
import type { Clock } from '../../lib/clock.ts'
import type { KeyValue } from '../../lib/etcd.ts'
import { FLAT_OBJECT, jsonParser, NUMBER, STRING, STRINGS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import type { TokenInfo, TokenSpec } from './store.ts'
import { constantTimeEqual, hashSecret } from './token.ts'
import type { TokenParts } from './token.ts'

export const TOKENS_PREFIX = 'tokens/'

export const TOKEN_ID = { ...STRING, pattern: '^[a-z0-9]{6}$' } as const

export const TOKEN_RECORD = {
  type: 'object',
  properties: {
    id: TOKEN_ID,
    /** The hexadecimal SHA-256 hash of the secret. */
    hash: STRING,
    role: { enum: ['controller', 'viewer', 'admin'] },
    node: STRING,
    uses: NUMBER,
    /** Entitles the token to the CA keys; see {@link computeSeal}. */
    caKeySeal: STRING,
    /** If `uses` is set, the hexadecimal IDs of the members that have become voters with the token. */
    usedBy: STRINGS,
    createdAt: STRING,
    expiresAt: { ...STRING, maxLength: 40, format: 'date-time' },
    description: STRING
  },
  required: ['id', 'hash', 'role', 'usedBy', 'createdAt']
} as const

/** The value of `tokens/<id>`, as JSON. */
export type TokenRecord = FromSchema<typeof TOKEN_RECORD>

/** A token record with the metadata of its etcd key. */
export interface StoredToken extends KeyValue {
  readonly record: TokenRecord
}

const parseTokenRecord: (text: string) => TokenRecord | undefined = jsonParser({ ...FLAT_OBJECT, ...TOKEN_RECORD })

/** Returns the record of a new token, without a seal. */
export function createTokenRecord ({ id, secret }: TokenParts, spec: TokenSpec, clock: Clock): TokenRecord {
  const { role, ttlMs, node, uses, description } = spec
  const createdAt = clock.date()
  const expiresAt = ttlMs === undefined ? undefined : new Date(Date.parse(createdAt) + ttlMs).toISOString()
  return { id, hash: hashSecret(secret), role, node, uses, usedBy: [], createdAt, expiresAt, description }
}

/** Decodes a token. Returns undefined if it is malformed, or stored under a key that revocation would not delete. */
export function decodeToken (pair: KeyValue): StoredToken | undefined {
  const record = parseTokenRecord(pair.value)
  return record !== undefined && pair.key === TOKENS_PREFIX + record.id ? { ...pair, record } : undefined
}

/**
 * Reports whether a token has expired. The lease cannot decide this. A leader change renews every lease (etcd 3.4 to
 * 3.7, without lease checkpoints), any client can keep one alive, and `etcdctl make-mirror` copies a key without it.
 */
export function isExpired ({ expiresAt }: Pick<TokenRecord, 'expiresAt'>, nowMs: number): boolean {
  return expiresAt !== undefined && nowMs >= Date.parse(expiresAt)
}

declare const sealKeyBrand: unique symbol

/** The key of the seals. See {@link deriveSealKey}. */
export type SealKey = string & { readonly [sealKeyBrand]: never }

/**
 * Returns the secret number in a CA's private key, which is the same in every encoding of that key.
 * @param caKey in PEM
 * @returns undefined if it is not a supported key
 */
export function deriveSealKey (caKey: string): SealKey | undefined {
  try {
    // RSA's private exponent has several valid values, but the primes do not.
    const { d, p, q } = createPrivateKey(caKey).export({ format: 'jwk' })
    return (p === undefined ? d : [p, q].sort().join()) as SealKey | undefined
  } catch {
    return undefined // The key is reported where it is needed to sign.
  }
}

/**
 * Computes the HMAC that entitles a token to the CA keys.
 *
 * Every member can write to etcd and read its history. The seal therefore covers the token's limits and the create
 * revision of its key, which changes if the record is written back after revocation or expiry.
 */
export function computeSeal (record: TokenRecord, createRevision: bigint, sealKey: SealKey): string {
  const { id, hash, role, node, uses, expiresAt } = record
  const claims = JSON.stringify({ id, hash, role, node, uses, expiresAt, createRevision: String(createRevision) })
  return createHmac('sha256', sealKey).update(claims).digest('hex')
}

/** Creating a sealed token takes two writes, because the seal covers the revision of the first. */
const SEALED_VERSION = 2

/**
 * After sealing, a record is written once per use. The key's version counts all writes, so it exposes a rollback, and
 * no write can make the seal of an exhausted token valid again.
 */
function hasValidSeal ({ record, createRevision, version }: StoredToken, sealKey: SealKey): boolean {
  const { caKeySeal = '', usedBy, uses = 1 } = record
  return usedBy.length < uses && version === SEALED_VERSION + usedBy.length &&
    constantTimeEqual(computeSeal(record, createRevision, sealKey), caKeySeal)
}

/**
 * Returns the public description of a token.
 * @param sealKey undefined on a host without CA keys
 */
export function toTokenInfo (token: StoredToken, sealKey: SealKey | undefined): TokenInfo {
  const { record } = token
  return {
    id: record.id,
    role: record.role,
    node: record.node,
    uses: record.uses,
    usedBy: record.uses === undefined ? undefined : record.usedBy,
    used: record.uses === undefined ? undefined : record.usedBy.length,
    caKeys: sealKey !== undefined && hasValidSeal(token, sealKey),
    expiresAt: record.expiresAt,
    createdAt: record.createdAt,
    description: record.description
  }
}
