/** Merges the stored events with the joins and removals in the join records, and puts them into words. */
import type { JoinRecord } from '../../admission/rules/types.ts'
import { listChangedActions, MAX_EVENTS_PER_ACTION, readEvents, toEvent } from '../../admission/state/history.ts'
import type { Action, HistoryEvent, NewEvent } from '../../admission/state/history.ts'
import { decodeJoinRecord, RECORDS_PREFIX } from '../../admission/state/records.ts'
import { hexId, ok } from '../../lib/etcd.ts'
import type { EtcdResult, Member, Store } from '../../lib/etcd.ts'
import { createMemo } from '../../lib/memo.ts'
import { CACHE_TRUST_MS, COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'

/** The actor of a change that was made without Lockkeeper, such as with etcdctl. */
const EXTERNAL = 'another tool'

const PHRASES: Readonly<Record<Action, (subject: string) => string>> = {
  'join': member => `${member} joined`,
  'evict': member => `evicted ${member}`,
  'remove': member => `removed ${member}`,
  'maintenance-begin': member => `began maintenance of ${member}`,
  'maintenance-end': member => `ended maintenance of ${member}`,
  'restart': member => `took a turn to restart ${member}`,
  'pause': () => 'paused admission',
  'resume': () => 'resumed admission',
  'settings': changes => `set ${changes}`,
  'token-create': token => `created ${token}`,
  'token-revoke': id => `revoked token ${id}`,
  'cert-issue': client => `issued a client certificate for ${client}`,
  'cert-forget': client => `forgot the client certificate of ${client}`,
  'backup': path => `saved a backup to ${path}`,
  'defrag': members => `defragmented ${members}`,
  'ca-renew': member => `renewed the CAs on ${member}`,
  'rotation-start': member => `started the rotation of the CAs on ${member}`,
  'rotation-finish': member => `finished the rotation of the CAs on ${member}`,
  'rotation-abandon': member => `abandoned the rotation of the CAs on ${member}`,
  'restore': source => `restored the cluster from ${source}`,
  'fence': clusterId => `fenced cluster ${clusterId}`,
  'unfence': clusterId => `unfenced this cluster, and fenced cluster ${clusterId}`
}

/** Says what an event's actor did. The result is not sanitized. */
export function describeEvent ({ action, subject, reason }: HistoryEvent): string {
  return PHRASES[action](subject) + (reason === undefined || reason === '' ? '' : `: ${reason}`)
}

/** Adds its description to an event, for the API and for `--json`. */
export function reportEvent (event: HistoryEvent): HistoryEvent & { readonly message: string } {
  return { ...event, message: describeEvent(event) }
}

/** Reads the whole history, newest first, from one member's own data. That needs no quorum. */
export async function readHistory (store: Store, members: readonly Member[]): Promise<EtcdResult<HistoryEvent[]>> {
  const [stored, records] = await Promise.all([readEvents(store), readJoinRecords(store)])
  if (!stored.ok) return stored
  return records.ok ? ok(mergeHistory(stored.value, records.value, members)) : records
}

/** Reads the join records from one member's own data. Skips malformed ones. */
export async function readJoinRecords (store: Store): Promise<EtcdResult<JoinRecord[]>> {
  const read = await store.readLocal([{ op: 'range', prefix: RECORDS_PREFIX }], { timeoutMs: COMMAND_TIMEOUT_MS })
  return read.ok ? ok(read.value.reads.flat().flatMap(pair => decodeJoinRecord(pair) ?? [])) : read
}

/**
 * Returns the newest events of each action, newest first.
 * @param members absent if a restore has replaced them all
 */
export function mergeHistory (
  stored: readonly HistoryEvent[], records: readonly JoinRecord[], members?: readonly Member[]
): HistoryEvent[] {
  const ofRecords = records.flatMap(record => listRecordEvents(record, members)).flatMap(event => toEvent(event) ?? [])
  const counts = new Map<Action, number>()
  return [...stored, ...ofRecords].sort((a, b) => Date.parse(b.at) - Date.parse(a.at)).filter(({ action }) => {
    const count = (counts.get(action) ?? 0) + 1
    counts.set(action, count)
    return count <= MAX_EVENTS_PER_ACTION
  })
}

/** Lists the outcomes in a join record, newest first. A join in progress has none. */
function listRecordEvents (record: JoinRecord, members: readonly Member[] | undefined): NewEvent[] {
  const { memberId, node, origin, tokenId, promotedAt, evictingAt, evictedAt, removedAt, message: reason } = record
  const subject = node === '' ? hexId(memberId) : node
  // Earlier versions recorded a member that used its own secret as a token.
  const requester = record.removedBy === `token ${hexId(memberId)}` ? `member ${subject}` : record.removedBy
  const joiner = tokenId === undefined ? `member ${subject}` : `token ${tokenId}`
  // A removal is recorded before it is made, and may never be.
  const isGone = members?.some(({ id }) => id === memberId) !== true
  const note = isGone && members !== undefined && removedAt === undefined ? 'no longer a member' : undefined
  const remover = requester ?? 'dead-member cleanup'
  const evictor = requester ?? (evictingAt === undefined ? EXTERNAL : 'admission')
  const events: NewEvent[] = [
    { at: isGone ? removedAt : undefined, actor: remover, action: 'remove', subject, reason },
    { at: isGone ? evictedAt ?? evictingAt : undefined, actor: evictor, action: 'evict', subject, reason },
    { at: promotedAt, actor: origin === 'adopted' ? EXTERNAL : joiner, action: 'join', subject, reason: note }
  ]
  return events.filter(({ at }) => at !== undefined)
}

/** Returns a function that never waits for etcd. It returns the last stored events, and reads any that may be new. */
export function trackEvents (store: Store): () => readonly HistoryEvent[] {
  const memo = createMemo<Promise<void>>(CACHE_TRUST_MS)
  let events: readonly HistoryEvent[] = []
  let changes = 0
  store.onChange(change => { changes += listChangedActions(change).length })
  async function refresh (): Promise<void> {
    const read = await readEvents(store)
    if (read.ok) events = read.value
  }
  return () => {
    void memo(refresh, changes)
    return events
  }
}
