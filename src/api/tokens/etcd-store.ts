/**
 * Stores tokens in etcd under `tokens/<id>`. Secrets are hashed. A token expires by the server's clock. A lease deletes
 * it some time later, so it can still be listed after its expiry.
 */
import { createDecoder } from '../../admission/state/codec.ts'
import type { Decoder } from '../../admission/state/codec.ts'
import { commitWithEvent, putEvent } from '../../admission/state/history.ts'
import { isUnleased } from '../../admission/state/lease.ts'
import type { Clock } from '../../lib/clock.ts'
import { fail, isOutcomeUnknown, ok } from '../../lib/etcd.ts'
import type { Compare, EtcdFailure, EtcdResult, KeyValue, Op, Store, TxnReply } from '../../lib/etcd.ts'
import type { Logger } from '../../lib/logger.ts'
import { describeInvoker } from '../../lib/privileges.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { TokenCache } from './cache.ts'
import { decodeDeliveries, DELIVERIES_PREFIX } from './deliveries.ts'
import {
  computeSeal, createTokenRecord, decodeToken, deriveSealKey, isExpired, TOKENS_PREFIX, toTokenInfo
} from './record.ts'
import type { SealKey, StoredToken, TokenRecord } from './record.ts'
import type {
  Authentication, Confirmation, CreateTokenResult, KeyRecipient, ListTokensResult, RevokeTokenResult, TokenSpec,
  TokenStore
} from './store.ts'
import { toCreationEvent } from './store.ts'
import { formatToken, generateToken, isTokenId, parseToken, secretMatches } from './token.ts'

/** Limits retries after token ID collisions. */
const MAX_ATTEMPTS = 5

/**
 * Creates a token store backed by etcd.
 * @param caKey the PEM-encoded CA private key. Without it, no token grants access to the CA keys.
 */
export function createEtcdTokenStore (store: Store, clock: Clock, logger: Logger, caKey?: string): TokenStore {
  const decode = createDecoder(logger)
  const cache = new TokenCache(store, clock, decode)
  const sealKey = caKey === undefined ? undefined : deriveSealKey(caKey)
  return {
    authenticate: async bearer => authenticate(cache, bearer, clock, sealKey),
    confirm: async id => confirm(store, id, clock),
    create: async (spec, actor = describeInvoker()) => create(store, { ...spec, actor }, clock, sealKey),
    list: async () => list(store, decode, sealKey),
    recordDelivery: async (id, recipient) => recordDelivery(store, id, recipient, clock),
    revoke: async (id, actor = describeInvoker()) => revoke(store, id, actor),
    async recordUses (ids, listUses) {
      for (const id of ids) {
        const token = cache.peek(id)
        if (token?.record.uses === undefined) continue
        await recordUses(store, token, listUses(toTokenInfo(token, undefined)))
      }
    },
    close: () => { cache.close() }
  }
}

async function authenticate (
  cache: TokenCache, bearer: string, clock: Clock, sealKey: SealKey | undefined
): Promise<Authentication> {
  const parts = parseToken(bearer)
  if (parts === undefined) return { kind: 'unknown' }
  const found = await cache.lookUp(parts.id, record =>
    secretMatches(parts.secret, record.hash) && !isExpired(record, Date.parse(clock.date())))
  switch (found.kind) {
    case 'failed': return { kind: 'unavailable', message: formatFailure(found.failure) }
    case 'absent':
      if (found.consistency === 'linearizable') return { kind: 'unknown' }
      // The token may have been created on the other side of a partition.
      return { kind: 'unavailable', message: 'etcd did not confirm its quorum, and this member has no such token' }
    case 'found': return { kind: 'known', token: toTokenInfo(found.token, sealKey) }
  }
}

async function confirm (store: Store, id: string, clock: Clock): Promise<Confirmation> {
  const found = await get(store, id)
  if (!found.ok) return { kind: 'unavailable', message: formatFailure(found.failure) }
  const record = found.value && decodeToken(found.value)?.record
  return { kind: record === undefined || isExpired(record, Date.parse(clock.date())) ? 'invalid' : 'valid' }
}

async function recordDelivery (store: Store, id: string, recipient: KeyRecipient, clock: Clock): Promise<Confirmation> {
  const found = await get(store, id)
  if (!found.ok) return { kind: 'unavailable', message: formatFailure(found.failure) }
  if (found.value === undefined) return { kind: 'invalid' }
  const { key, createRevision } = found.value
  const leaseId = isUnleased(found.value) ? undefined : found.value.leaseId
  const value = JSON.stringify({ ...recipient, at: clock.date() })
  // A revocation in between has reported the deliveries without this one, so it must not happen.
  const guard = { key, createRevision }
  const written = await runTxn(store, [{ op: 'put', key: DELIVERIES_PREFIX + id, value, leaseId }], guard)
  if (!written.ok) return { kind: 'unavailable', message: formatFailure(written.failure) }
  return { kind: written.value.succeeded ? 'valid' : 'invalid' }
}

/** Writes one use at a time, because the seal requires that. Stops at a conflict, or once the token is exhausted. */
async function recordUses (store: Store, token: StoredToken, memberIds: readonly string[]): Promise<void> {
  const { record, leaseId, modRevision } = token
  const { usedBy, uses = 0 } = record
  const missing = memberIds.find(id => !usedBy.includes(id))
  if (missing === undefined || usedBy.length >= uses) return
  const written = await compareAndPut(store, { ...record, usedBy: [...usedBy, missing] }, leaseId, modRevision)
  if (written.ok && written.value !== undefined) await recordUses(store, written.value, memberIds)
}

async function create (
  store: Store, { actor, ...spec }: TokenSpec & { readonly actor: string }, clock: Clock, sealKey: SealKey | undefined
): Promise<CreateTokenResult> {
  if (spec.caKeys === true && sealKey === undefined) {
    return { ok: false, message: 'cannot create a token that grants the CA keys: use a host that has the CA keys' }
  }
  let leaseId: string | undefined
  if (spec.ttlMs !== undefined) {
    const granted = await store.leaseGrant(spec.ttlMs, { timeoutMs: WRITE_TIMEOUT_MS })
    if (!granted.ok) return { ok: false, message: formatFailure(granted.failure) }
    leaseId = granted.value
  }
  let written: EtcdResult<StoredToken | undefined> = ok(undefined)
  for (let attempt = 0; attempt < MAX_ATTEMPTS && written.ok; attempt++) {
    const parts = generateToken()
    const record = createTokenRecord(parts, spec, clock)
    const event = putEvent(toCreationEvent(record.id, spec, actor))
    written = await putNew(store, record, leaseId, spec.caKeys === true ? sealKey : undefined, [event])
    if (written.ok && written.value !== undefined) {
      return { ok: true, token: formatToken(parts), info: toTokenInfo(written.value, sealKey) }
    }
  }
  if (leaseId !== undefined) await store.leaseRevoke(leaseId, { timeoutMs: WRITE_TIMEOUT_MS })
  return { ok: false, message: written.ok ? 'cannot generate a unique token ID' : formatFailure(written.failure) }
}

/**
 * Stores a token that was made before the cluster. This is idempotent, but forgets the token's uses, so it is only for
 * a cluster that no joiner can reach yet.
 * @param caKey the PEM-encoded CA private key, if the token grants it
 */
export async function importToken (
  store: Store, record: TokenRecord, caKey: string | undefined, nowMs: number
): Promise<EtcdResult<unknown>> {
  const deleted = await runTxn(store, [{ op: 'delete', key: TOKENS_PREFIX + record.id }])
  const ttlMs = record.expiresAt === undefined ? undefined : Date.parse(record.expiresAt) - nowMs
  const hasExpired = ttlMs !== undefined && ttlMs <= 0
  if (!deleted.ok || hasExpired) return deleted
  const lease = ttlMs === undefined ? ok(undefined) : await store.leaseGrant(ttlMs, { timeoutMs: WRITE_TIMEOUT_MS })
  if (!lease.ok) return lease
  const sealKey = caKey === undefined ? undefined : deriveSealKey(caKey)
  const written = await putNew(store, record, lease.value, sealKey)
  const isOvertaken = written.ok && written.value === undefined
  return isOvertaken ? fail('ambiguous', 'a write of an earlier attempt arrived late') : written
}

async function list (store: Store, decode: Decoder, sealKey: SealKey | undefined): Promise<ListTokensResult> {
  const read = await runTxn(store, [{ op: 'range', prefix: TOKENS_PREFIX }, { op: 'range', prefix: DELIVERIES_PREFIX }])
  if (!read.ok) return { ok: false, message: formatFailure(read.failure) }
  const [pairs = [], deliveries = []] = read.value.reads
  const deliveriesByKey = new Map(deliveries.map(pair => [pair.key, pair]))
  const tokens = decode(pairs, decodeToken).map(token => ({
    ...toTokenInfo(token, sealKey),
    caKeyDeliveries: decodeDeliveries(deliveriesByKey.get(DELIVERIES_PREFIX + token.record.id))
  }))
  return { ok: true, tokens }
}

async function revoke (store: Store, id: string, actor: string): Promise<RevokeTokenResult> {
  if (!isTokenId(id)) return { ok: true, existed: false }
  const keys = [TOKENS_PREFIX + id, DELIVERIES_PREFIX + id]
  const ops = (['get', 'delete'] as const).flatMap(op => keys.map(key => ({ op, key })))
  const isAbsent = { key: TOKENS_PREFIX + id, createRevision: 0n }
  const event = putEvent({ actor, action: 'token-revoke', subject: id })
  const txn = { compare: [isAbsent], success: ops, failure: [...ops, event] }
  const deleted = await commitWithEvent(store, txn, { timeoutMs: WRITE_TIMEOUT_MS })
  if (!deleted.ok) return { ok: false, message: formatFailure(deleted.failure) }
  const [found, deliveries] = deleted.value.reads.map(([pair]) => pair)
  // Revoke the lease too, because it may not expire for a long time.
  if (found !== undefined && found.leaseId !== '0') {
    await store.leaseRevoke(found.leaseId, { timeoutMs: WRITE_TIMEOUT_MS })
  }
  return { ok: true, existed: found !== undefined, ...deliveries && { caKeyDeliveries: decodeDeliveries(deliveries) } }
}

async function runTxn (store: Store, success: readonly Op[], guard?: Compare): Promise<EtcdResult<TxnReply>> {
  return store.txn({ compare: guard === undefined ? [] : [guard], success }, { timeoutMs: WRITE_TIMEOUT_MS })
}

async function get (store: Store, id: string): Promise<EtcdResult<KeyValue | undefined>> {
  const read = await runTxn(store, [{ op: 'get', key: TOKENS_PREFIX + id }])
  return read.ok ? ok(read.value.reads[0]?.[0]) : read
}

/**
 * Writes a record if its key is still at `modRevision`, which is 0 for a new key. If the response is lost, reads the
 * key to determine whether the write was applied.
 * @returns the stored token, or undefined if the comparison failed
 */
async function compareAndPut (
  store: Store, record: TokenRecord, leaseId: string | undefined, modRevision: bigint, extraOps: readonly Op[] = []
): Promise<EtcdResult<StoredToken | undefined>> {
  const key = TOKENS_PREFIX + record.id
  const value = JSON.stringify(record)
  const ops: Op[] = [{ op: 'put', key, value, leaseId }, { op: 'get', key }, ...extraOps]
  const written = await runTxn(store, ops, { key, modRevision })
  if (written.ok) {
    const pair = written.value.reads[1]?.[0]
    return ok(pair && { ...pair, record })
  }
  if (!isOutcomeUnknown(written.failure)) return written
  const found = await get(store, record.id)
  return found.ok && found.value?.value === value ? ok({ ...found.value, record }) : written
}

/** Writes a new token. To seal it, first reserves the key to learn its create revision. */
async function putNew (
  store: Store, record: TokenRecord, leaseId: string | undefined, sealKey: SealKey | undefined, extraOps?: readonly Op[]
): Promise<EtcdResult<StoredToken | undefined>> {
  if (sealKey === undefined) return compareAndPut(store, record, leaseId, 0n, extraOps)
  // No secret matches an empty hash, so a server that has cached the reservation cannot mistake it for the token.
  const reserved = await compareAndPut(store, { ...record, hash: '' }, leaseId, 0n)
  if (!reserved.ok || reserved.value === undefined) return reserved
  const { key, createRevision } = reserved.value
  const caKeySeal = computeSeal(record, createRevision, sealKey)
  const sealed = await compareAndPut(store, { ...record, caKeySeal }, leaseId, createRevision, extraOps)
  if (!sealed.ok) await runTxn(store, [{ op: 'delete', key }], { key, createRevision })
  return sealed
}

function formatFailure (failure: EtcdFailure): string {
  return `the token store (etcd) is unavailable: ${failure.message}`
}
