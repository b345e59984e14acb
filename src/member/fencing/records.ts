/**
 * The fencing state in etcd. Any client can write these keys, so a value counts only if the cluster's CA signed it.
 * - `fences/<cluster ID>`: a notice that this cluster publishes, and where to deliver it. Backups include these.
 * - `conflicts/<cluster ID>`: a notice between this cluster and that one, which either of them refused. Only an alert.
 */
import { ok } from '../../lib/etcd.ts'
import type { EtcdResult, Op, Store } from '../../lib/etcd.ts'
import { HEX_ID, jsonParser, STRING, TEXT, TEXTS } from '../../lib/json.ts'
import type { FromSchema } from '../../lib/json.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { defineStatement } from '../../pki/trust/statement.ts'
import { listSigners } from '../../pki/trust/trust.ts'
import type { Authority } from '../../pki/trust/trust.ts'
import type { FenceNotice } from '../api/fence-schemas.ts'
import { FENCE_NOTICE, isAuthenticNotice, signNotice } from './notice.ts'

const FENCES_PREFIX = 'fences/'
const CONFLICTS_PREFIX = 'conflicts/'
const PREFIXES = [FENCES_PREFIX, CONFLICTS_PREFIX]
const MAX_OTHER_NOTICES = 7
const CALL_OPTIONS = { timeoutMs: WRITE_TIMEOUT_MS }

/** The addresses of a cluster's nodes. */
export interface ClusterAddresses {
  readonly peerUrls: readonly string[]
  /** The URLs of the join API. */
  readonly servers: readonly string[]
}

export const FENCE_TARGET = {
  type: 'object',
  properties: {
    clusterId: HEX_ID,
    /** Its etcd CA, in PEM. */
    ca: { type: 'object', properties: { cert: STRING, key: STRING }, required: ['cert', 'key'] },
    peerUrls: TEXTS,
    servers: TEXTS
  },
  required: ['clusterId', 'ca', 'peerUrls', 'servers']
} as const

/** A cluster to fence, with its {@link ClusterAddresses}. */
export type FenceTarget = FromSchema<typeof FENCE_TARGET>

export const FENCE_RECORD = {
  type: 'object',
  properties: {
    notice: FENCE_NOTICE,
    /** Against the same cluster, signed with other keys. In a rotation of its CAs, its members obey different ones. */
    otherNotices: { type: 'array', items: FENCE_NOTICE, maxItems: MAX_OTHER_NOTICES },
    peerUrls: TEXTS,
    servers: TEXTS,
    /** By the CA of the cluster that stores the record. After `--new-ca`, another CA has signed the notice. */
    signature: TEXT,
    /** Who ran `member unfence`. It is only for the history, and is not signed. */
    unfencedBy: STRING
  },
  required: ['notice', 'peerUrls', 'servers', 'signature']
} as const

/** A notice that a cluster publishes, with the {@link ClusterAddresses} to which it is delivered. */
export type FenceRecord = FromSchema<typeof FENCE_RECORD>

/** Another cluster that was serving at the same time as this one: a split brain, until an operator resolves it. */
interface Conflict extends Omit<FenceRecord, 'signature'> {
  readonly clusterId: string
}

export interface FenceState {
  readonly records: readonly FenceRecord[]
  readonly conflicts: readonly Conflict[]
  /** The authentic notices in records that another key has signed, as that of a node that is ahead in a rotation. */
  readonly strayNotices?: readonly FenceNotice[]
}

export const NO_FENCES: FenceState = { records: [], conflicts: [] }

const parseRecord = jsonParser(FENCE_RECORD)
const parseNotice = jsonParser(FENCE_NOTICE)

/** A record with one notice is signed without the list of the others. */
const RECORD = defineStatement<Omit<FenceRecord, 'signature'>>('lockkeeper fence record v1',
  ({ notice, peerUrls, servers, otherNotices }) => [notice, peerUrls, servers, ...otherNotices ?? []])

/**
 * Signs a record with the PEM key of the etcd CA of the cluster that will store it.
 * @param others of too many, the last are kept
 */
export function signRecord (
  notice: FenceNotice, { peerUrls, servers }: ClusterAddresses, caKey: string, others: readonly FenceNotice[] = []
): FenceRecord {
  const otherNotices = others.slice(-MAX_OTHER_NOTICES)
  const record = { notice, ...otherNotices.length > 0 && { otherNotices }, peerUrls, servers }
  return { ...record, signature: RECORD.sign(record, caKey) }
}

/** Reports whether a record was signed by a CA, given its PEM certificate or key. */
export function isAuthenticRecord (record: FenceRecord, certOrKey: string): boolean {
  return RECORD.verify(record, record.signature, certOrKey)
}

/** Lists a record's notices. */
export function listRecordNotices (
  { notice, otherNotices = [] }: Pick<FenceRecord, 'notice' | 'otherNotices'>
): FenceNotice[] {
  return [notice, ...otherNotices]
}

/**
 * Signs a record again after its cluster's CA has changed. Its notices stay under the keys that their readers know.
 * Those that name this cluster as the successor then say whether the readers can still verify it.
 * @param record must come from the member's own disk, or have been verified
 * @param own the member that the readers are to ask whether the successor is serving
 */
export function carryOverRecord (
  record: FenceRecord, own: Readonly<Record<'clusterId' | 'peerUrl', string>>, ca: Authority | undefined
): FenceRecord {
  const caKey = ca?.key
  if (caKey === undefined || isAuthenticRecord(record, caKey)) return record
  function update (notice: FenceNotice): FenceNotice {
    const signer = listSigners(ca).find(({ key }) => isAuthenticNotice(notice, key))
    if (signer === undefined || notice.supersededBy !== own.clusterId) return notice
    return signNotice({ ...notice, peerUrl: own.peerUrl, hasNewCa: signer.key !== caKey }, signer.key)
  }
  return signRecord(update(record.notice), record, caKey, record.otherNotices?.map(update))
}

/** Stores a record, and replaces any other against the same cluster. Idempotent. */
export async function putFenceRecord (store: Store, record: FenceRecord): Promise<EtcdResult<unknown>> {
  return write(store, { op: 'put', key: FENCES_PREFIX + record.notice.clusterId, value: JSON.stringify(record) })
}

/** Records that `notice` was refused, by this cluster or by the one with the ID `rivalId`. Idempotent. */
export async function putConflict (store: Store, rivalId: string, notice: FenceNotice): Promise<EtcdResult<unknown>> {
  return write(store, { op: 'put', key: CONFLICTS_PREFIX + rivalId, value: JSON.stringify(notice) })
}

/** Marks the conflict with a cluster as resolved. Idempotent. */
export async function deleteConflict (store: Store, rivalId: string): Promise<EtcdResult<unknown>> {
  return write(store, { op: 'delete', key: CONFLICTS_PREFIX + rivalId })
}

async function write (store: Store, op: Op): Promise<EtcdResult<unknown>> {
  return store.txn({ compare: [], success: [op] }, CALL_OPTIONS)
}

/** Reports whether a key is part of the fencing state. */
export function isFenceKey (key: string): boolean {
  return PREFIXES.some(prefix => key.startsWith(prefix))
}

/**
 * Reads the authentic values from one member's local state, which needs no quorum.
 * @param caCert the PEM etcd CA of the cluster with the ID `clusterId`
 * @param saved this host's copy of the records. A conflict also counts if its record is only there.
 */
export async function readFenceState (
  store: Store, clusterId: string, caCert: string, saved: readonly FenceRecord[] = []
): Promise<EtcdResult<FenceState>> {
  const read = await store.readLocal(PREFIXES.map(prefix => ({ op: 'range', prefix })), CALL_OPTIONS)
  if (!read.ok) return read
  const [fences = [], refusals = []] = read.value.reads
  // The key must match too. Otherwise a client could multiply the deliveries by copying a record.
  const parsed = fences.flatMap(({ key, value }) => {
    const record = parseRecord(value)
    if (record === undefined || key !== FENCES_PREFIX + record.notice.clusterId) return []
    // A cluster that this one defeated may have signed a record against it with the same CA.
    if (record.notice.clusterId === clusterId) return []
    return [record]
  })
  const records = parsed.filter(record => isAuthenticRecord(record, caCert))
  const strayNotices = parsed.filter(record => !records.includes(record)).flatMap(listRecordNotices)
    .filter(notice => isAuthenticNotice(notice, caCert))
  const findRecord = (id: string): FenceRecord | undefined =>
    [...records, ...saved].find(record => record.notice.clusterId === id)
  const conflicts = refusals.flatMap(({ key, value }): Conflict[] => {
    const rivalId = key.slice(CONFLICTS_PREFIX.length)
    const notice = parseNotice(value)
    if (notice?.clusterId === clusterId && notice.supersededBy === rivalId && isAuthenticNotice(notice, caCert)) {
      return [{ clusterId: rivalId, notice, peerUrls: [notice.peerUrl], servers: [] }]
    }
    // The refused notice need not be the current one, because a `fence` that fails replaces it too.
    const record = findRecord(rivalId)
    if (record !== undefined) return [{ ...record, clusterId: rivalId }]
    // The rival is another restore of a predecessor. Its notice cannot be verified, so only these addresses are used.
    const shared = notice?.supersededBy === rivalId ? findRecord(notice.clusterId) : undefined
    const hasNewCa = shared !== undefined && listRecordNotices(shared).some(own => own.hasNewCa === true)
    return hasNewCa ? [{ ...shared, clusterId: rivalId }] : []
  })
  return ok({ records, conflicts, ...strayNotices.length > 0 && { strayNotices } })
}
