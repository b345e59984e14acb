/** Tokens in the etcd that is served: `tokens/<id>`, secrets hashed, bound to leases that end when they expire. */
import { createDecoder } from '../admission/state/codec.ts'
import type { Decoder } from '../admission/state/codec.ts'
import { isOutcomeUnknown, ok } from '../admission/ports.ts'
import type { Compare, EtcdFailure, KeyValue, Op, EtcdResult, Store, TxnReply } from '../admission/ports.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import { createTokenCache } from './cache.ts'
import type { TokenCache } from './cache.ts'
import { decodeToken, toTokenInfo, hashJoiner, SEALED_VERSION, computeSeal, TOKENS_PREFIX } from './record.ts'
import type { StoredToken, TokenRecord } from './record.ts'
import type { Authentication, CreateTokenResult, TokenSpec, RedeemResult, RevokeTokenResult, ListTokensResult, TokenStore } from './store.ts'
import { formatToken, hashSecret, isTokenId, generateToken, parseToken, secretMatches } from './token.ts'

const CALL_TIMEOUT_MS = 2_000
/** For a token ID that is taken, and a record that somebody else changes at the same time. */
const MAX_TRIES = 5
/**
 * A change of leader starts all leases anew (etcd 3.4 to 3.7, without checkpoints), so a token could live for ever. The
 * wall clock puts an end to that, but not sooner than this: a clock that jumps must not end every token.
 */
const OVERTIME_MS = 60 * 60_000

/** @param caKey PEM; undefined where tokens cannot be made good for the keys of the CAs */
export function createEtcdTokenStore (store: Store, clock: Clock, logger: Logger, caKey?: string): TokenStore {
  const decode = createDecoder(logger)
  const cache = createTokenCache(store, clock, decode)
  return {
    authenticate: async bearer => authenticate(cache, bearer, clock, caKey),
    redeem: async (id, joiner, isTrial) => redeem(store, id, hashJoiner(joiner), isTrial),
    create: async wanted => create(store, wanted, clock, caKey),
    list: async () => list(store, decode, caKey),
    revoke: async id => revoke(store, id),
    async retire (isSpent) {
      for (const token of cache.snapshot()) {
        if (token.record.caKeySeal !== undefined && isSpent(toTokenInfo(token, undefined))) await removeSeal(store, token)
      }
    },
    close: () => { cache.close() }
  }
}

async function authenticate (
  cache: TokenCache, bearer: string, clock: Clock, caKey: string | undefined
): Promise<Authentication> {
  const parts = parseToken(bearer)
  if (parts === undefined) return { kind: 'unknown' }
  const found = await cache.lookUp(parts.id, record =>
    secretMatches(parts.secret, record.hash) && !isOverdue(record, clock))
  switch (found.kind) {
    case 'failed': return { kind: 'unavailable', message: wordsFor(found.failure) }
    case 'absent':
      if (found.source === 'current') return { kind: 'unknown' }
      // It may have been made at a member that we cannot reach.
      return { kind: 'unavailable', message: 'etcd has no quorum, and this endpoint does not know the token' }
    case 'found': return { kind: 'known', token: toTokenInfo(found.token, caKey) }
  }
}

/** @param joiner its hash */
async function redeem (store: Store, id: string, joiner: string, isTrial: boolean): Promise<RedeemResult> {
  let lost: EtcdFailure | undefined
  for (let tries = 0; tries < MAX_TRIES; tries++) {
    const found = await get(store, id)
    if (!found.ok) return { kind: 'unavailable', message: wordsFor(found.failure) }
    const record = found.value === undefined ? undefined : decodeToken(found.value)?.record
    // Revoked or expired since the joiner showed it.
    if (found.value === undefined || record === undefined) return { kind: 'exhausted' }
    if (record.uses === undefined || record.usedBy.includes(joiner)) return { kind: 'redeemed' }
    if (record.usedBy.length >= record.uses) return { kind: 'exhausted' }
    if (isTrial) return { kind: 'redeemed' }

    const { key, modRevision, leaseId } = found.value
    const value = JSON.stringify({ ...record, usedBy: [...record.usedBy, joiner] })
    const written = await call(store, [{ op: 'put', key, value, leaseId }], { key, modRevision })
    if (written.ok && written.value.succeeded) return { kind: 'redeemed' }
    // The next reading shows whether it was written. Written late, it is refused for its revision, and counts nothing.
    if (written.ok) continue
    lost = written.failure
    if (lost.kind === 'lease-not-found') return { kind: 'exhausted' }
    if (!isOutcomeUnknown(lost)) break
  }
  const why = lost === undefined ? 'too many joiners are using the token right now' : wordsFor(lost)
  return { kind: 'unavailable', message: why }
}

async function create (
  store: Store, wanted: TokenSpec, clock: Clock, caKey: string | undefined
): Promise<CreateTokenResult> {
  if (wanted.caKeys === true && caKey === undefined) {
    return { ok: false, message: 'only a host with the keys of the CAs can create a token that hands them out' }
  }
  let leaseId: string | undefined
  if (wanted.ttlMs !== undefined) {
    const granted = await store.leaseGrant(wanted.ttlMs, { timeoutMs: CALL_TIMEOUT_MS })
    if (!granted.ok) return { ok: false, message: wordsFor(granted.failure) }
    leaseId = granted.value
  }
  let written: EtcdResult<StoredToken | undefined> = ok(undefined)
  for (let tries = 0; tries < MAX_TRIES && written.ok; tries++) {
    const parts = generateToken()
    const record = newRecord(parts.id, hashSecret(parts.secret), wanted, clock)
    written = wanted.caKeys === true && caKey !== undefined
      ? await putSealed(store, record, leaseId, caKey)
      : await compareAndPut(store, record, leaseId, 0n)
    if (written.ok && written.value !== undefined) {
      return { ok: true, token: formatToken(parts), info: toTokenInfo(written.value, caKey) }
    }
  }
  if (leaseId !== undefined) await store.leaseRevoke(leaseId, { timeoutMs: CALL_TIMEOUT_MS })
  return { ok: false, message: written.ok ? 'found no free token ID' : wordsFor(written.failure) }
}

async function list (store: Store, decode: Decoder, caKey: string | undefined): Promise<ListTokensResult> {
  const read = await call(store, [{ op: 'range', prefix: TOKENS_PREFIX }])
  if (!read.ok) return { ok: false, message: wordsFor(read.failure) }
  return { ok: true, tokens: decode(read.value.reads[0] ?? [], decodeToken).map(token => toTokenInfo(token, caKey)) }
}

async function revoke (store: Store, id: string): Promise<RevokeTokenResult> {
  if (!isTokenId(id)) return { ok: true, existed: false }
  const key = TOKENS_PREFIX + id
  const deleted = await call(store, [{ op: 'get', key }, { op: 'delete', key }])
  if (!deleted.ok) return { ok: false, message: wordsFor(deleted.failure) }
  const [found] = deleted.value.reads[0] ?? []
  // It would end by itself, but a token may be meant for years.
  if (found !== undefined && found.leaseId !== '0') {
    await store.leaseRevoke(found.leaseId, { timeoutMs: CALL_TIMEOUT_MS })
  }
  return { ok: true, existed: found !== undefined }
}

async function call (store: Store, success: readonly Op[], only?: Compare): Promise<EtcdResult<TxnReply>> {
  return store.txn({ compare: only === undefined ? [] : [only], success }, { timeoutMs: CALL_TIMEOUT_MS })
}

async function get (store: Store, id: string): Promise<EtcdResult<KeyValue | undefined>> {
  const read = await call(store, [{ op: 'get', key: TOKENS_PREFIX + id }])
  return read.ok ? ok(read.value.reads[0]?.[0]) : read
}

/**
 * Writes a record if its key is still at `modRevision`, which is 0 for a new key. Reads back after a lost response.
 * @returns the stored token; undefined if the comparison failed
 */
async function compareAndPut (
  store: Store, record: TokenRecord, leaseId: string | undefined, modRevision: bigint
): Promise<EtcdResult<StoredToken | undefined>> {
  const key = TOKENS_PREFIX + record.id
  const value = JSON.stringify(record)
  const written = await call(store, [{ op: 'put', key, value, leaseId }, { op: 'get', key }], { key, modRevision })
  if (written.ok) {
    const pair = written.value.reads[1]?.[0]
    return ok(pair && { ...pair, record })
  }
  if (!isOutcomeUnknown(written.failure)) return written
  const found = await get(store, record.id)
  return found.ok && found.value?.value === value ? ok({ ...found.value, record }) : written
}

/** Reserves the key to learn its create revision, then writes the sealed record. */
async function putSealed (
  store: Store, record: TokenRecord, leaseId: string | undefined, caKey: string
): Promise<EtcdResult<StoredToken | undefined>> {
  // No secret matches an empty hash, so a server that has cached the reservation cannot mistake it for the token.
  const reserved = await compareAndPut(store, { ...record, hash: '' }, leaseId, 0n)
  if (!reserved.ok || reserved.value === undefined) return reserved
  const { key, createRevision } = reserved.value
  const caKeySeal = computeSeal(record, createRevision, caKey)
  const sealed = await compareAndPut(store, { ...record, caKeySeal }, leaseId, createRevision)
  if (!sealed.ok) await call(store, [{ op: 'delete', key }], { key, createRevision })
  return sealed
}

/**
 * Advances the key past the last version at which its seal can be valid, so that restoring the seal from history has
 * no effect. Only the final write removes the seal, which makes an interrupted attempt resumable.
 */
async function removeSeal (store: Store, { record, leaseId, modRevision, version }: StoredToken): Promise<void> {
  const isFinal = version >= SEALED_VERSION + (record.uses ?? 0)
  const next = isFinal ? { ...record, caKeySeal: undefined } : record
  const written = await compareAndPut(store, next, leaseId, modRevision)
  if (!isFinal && written.ok && written.value !== undefined) await removeSeal(store, written.value)
}

function newRecord (id: string, hash: string, wanted: TokenSpec, clock: Clock): TokenRecord {
  const { role, ttlMs, node, uses, description } = wanted
  const createdAt = clock.date()
  const expiresAt = ttlMs === undefined ? undefined : new Date(Date.parse(createdAt) + ttlMs).toISOString()
  return { id, hash, role, node, uses, usedBy: [], createdAt, expiresAt, description }
}

function isOverdue ({ expiresAt, caKeySeal }: TokenRecord, clock: Clock): boolean {
  if (expiresAt === undefined) return false
  // Any etcd client can keep a lease alive, so a token with CA keys gets no grace period.
  return Date.parse(clock.date()) > Date.parse(expiresAt) + (caKeySeal === undefined ? OVERTIME_MS : 0)
}

function wordsFor (failure: EtcdFailure): string {
  return `the token store (etcd) does not answer: ${failure.message}`
}
