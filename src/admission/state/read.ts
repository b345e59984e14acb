/** Builds and decodes the transaction that reads all admission state at a single revision. */
import type { KeyValue, Member, ReadOp, TxnReply } from '../../lib/etcd.ts'
import type { ClusterView, LockValue, Pause, SettingsVersion, StoredMaintenance } from '../rules/types.ts'
import { CLEANUPS_PREFIX } from './cleanup.ts'
import {
  parseCleanup, parseJoiner, parseLockValue, parseMaintenance, parsePause, parseReplacement, parseReplica,
  parseSuccessor
} from './codec.ts'
import type { Decoder } from './codec.ts'
import { LOCK_KEY, PENDING_OWNER_KEY } from './join-lock.ts'
import {
  BLOCKED_PREFIX, decodeBlockedJoiner, MAX_BLOCKED_JOINERS, REPLACEMENTS_PREFIX, SUCCESSORS_PREFIX
} from './joiner-reports.ts'
import { isUnleased } from './lease.ts'
import { MAINTENANCE_KEY } from './maintenance.ts'
import { DEFAULT_REASON, PAUSE_KEY } from './pause.ts'
import { decodeQueueEntry, QUEUE_PREFIX } from './queue.ts'
import { decodeJoinRecord, mergeRecords, RECORDS_PREFIX, sortByModRevision } from './records.ts'
import { REPLICAS_PREFIX } from './replicas.ts'
import { decodeProgress, ROTATION_PREFIX } from './rotation.ts'
import { decodeSettings, resolveRecord, SETTINGS_READS } from './stored-settings.ts'

/** The part of the view that is stored under Lockkeeper's prefix. */
type StoredState = Pick<
  ClusterView,
  | 'lock' | 'pendingOwner' | 'queue' | 'blockedJoiners' | 'replacements' | 'cleanups' | 'successors' | 'pause'
  | 'maintenance' | 'rotation' | 'replicas' | 'settings' | 'settingsSource' | 'records' | 'obsoleteKeys'
>

/** Apart from the join lock and a restart's turn, the keys under these prefixes must expire with a lease. */
const LEASED_PREFIXES = [
  QUEUE_PREFIX, BLOCKED_PREFIX, REPLACEMENTS_PREFIX, CLEANUPS_PREFIX, SUCCESSORS_PREFIX, REPLICAS_PREFIX
]

// The join lock and the pause fail closed: they are in effect while their keys exist, even with malformed values.
const MALFORMED_LOCK: LockValue = { node: 'an unknown joiner', peerAddress: '', replica: '?', since: '' }
const MALFORMED_PAUSE: Pause = { user: 'an unknown client', reason: DEFAULT_REASON, since: '' }

/** Returns the reads for `decodeState`. Join records are included only if they changed after `lastRevision`. */
export function buildStateReads (lastRevision: bigint): ReadOp[] {
  return [
    { op: 'get', key: LOCK_KEY },
    { op: 'get', key: PENDING_OWNER_KEY },
    { op: 'range', prefix: QUEUE_PREFIX },
    { op: 'range', prefix: BLOCKED_PREFIX },
    { op: 'range', prefix: REPLACEMENTS_PREFIX },
    { op: 'range', prefix: CLEANUPS_PREFIX },
    { op: 'range', prefix: SUCCESSORS_PREFIX },
    { op: 'get', key: PAUSE_KEY },
    { op: 'get', key: MAINTENANCE_KEY },
    { op: 'range', prefix: ROTATION_PREFIX },
    { op: 'range', prefix: REPLICAS_PREFIX },
    ...SETTINGS_READS,
    { op: 'range', prefix: RECORDS_PREFIX, ...lastRevision > 0n ? { minModRevision: lastRevision + 1n } : {} }
  ]
}

/** Decodes the reply to `buildStateReads`, and merges it with the cached join records and settings. */
export function decodeState (
  { reads }: TxnReply,
  members: readonly Member[],
  cached: { readonly records: StoredState['records'], readonly settings: SettingsVersion | undefined },
  decode: Decoder
): StoredState {
  const [
    lock = [], pendingOwner = [], queue = [], blocked = [], replacements = [], cleanups = [], successors = [],
    pause = [], turn = [], rotation = [], replicas = [], settings = [], settingsOrigin = [], records = []
  ] = reads.map(pairs => pairs.filter(pair => !lacksLease(pair)))
  const [lockValue = MALFORMED_LOCK] = decode(lock, ({ value }) => parseLockValue(value))
  const [pauseValue = MALFORMED_PAUSE] = decode(pause, ({ value }) => parsePause(value))
  const [settingsRecord] = decode(settings, () => decodeSettings([settings, settingsOrigin]))
  const maintenance = decode(turn, decodeMaintenance).find(({ memberId }) => members.some(({ id }) => id === memberId))
  const obsolete = [...reads.flat().filter(lacksLease), ...maintenance === undefined ? turn : []]
  return {
    lock: lock[0] && { value: lockValue, createRevision: lock[0].createRevision },
    pendingOwner: decode(pendingOwner, ({ value }) => parseJoiner(value))[0],
    queue: decode(queue, decodeQueueEntry).sort((a, b) => a.createRevision < b.createRevision ? -1 : 1),
    blockedJoiners: decode(blocked, decodeBlockedJoiner).slice(0, MAX_BLOCKED_JOINERS),
    replacements: decode(replacements, ({ value }) => parseReplacement(value)),
    cleanups: decode(cleanups, ({ value }) => parseCleanup(value)),
    successors: decode(successors, ({ value }) => parseSuccessor(value)?.memberId),
    pause: pause[0] && pauseValue,
    maintenance,
    rotation: decode(rotation, decodeProgress).filter(({ memberId }) => members.some(({ id }) => id === memberId)),
    replicas: decode(replicas, ({ value }) => parseReplica(value)),
    ...resolveRecord(settingsRecord, cached.settings),
    records: mergeRecords(cached.records, decode(sortByModRevision(records), decodeJoinRecord), members),
    obsoleteKeys: obsolete.map(({ key, modRevision }) => ({ key, modRevision }))
  }
}

/** Returns the state of a cluster that has none of Lockkeeper's keys. */
export function createEmptyState (): StoredState {
  const reply = { revision: 0n, succeeded: true, reads: [] }
  return decodeState(reply, [], { records: new Map(), settings: undefined }, () => [])
}

function decodeMaintenance ({ value, modRevision, leaseId }: KeyValue): StoredMaintenance | undefined {
  const maintenance = parseMaintenance(value)
  return maintenance && { ...maintenance, modRevision, leaseId }
}

function lacksLease (pair: KeyValue): boolean {
  const { key, value } = pair
  if (!isUnleased(pair)) return false
  if (key === MAINTENANCE_KEY) return parseMaintenance(value)?.isRestart === true
  return key === LOCK_KEY || LEASED_PREFIXES.some(prefix => key.startsWith(prefix))
}

/** Returns the lease of the server that registered last, from the reply to `buildStateReads`. */
export function findNewestLease ({ reads }: TxnReply): string | undefined {
  const leased = reads.flat().filter(pair => pair.key.startsWith(REPLICAS_PREFIX) && !isUnleased(pair))
  return leased.sort((a, b) => a.createRevision < b.createRevision ? -1 : 1).at(-1)?.leaseId
}
