/**
 * Stores who did what, as one key per event under `history/<action>/`. A write needs no read, so it fits into the
 * transaction of the change itself. Admission never reads these keys.
 */
import { createHash } from 'node:crypto'
import { ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult, KeyValue, Op, Store, Txn, TxnReply, WatchEvent } from '../../lib/etcd.ts'
import { jsonParser } from '../../lib/json.ts'
import { redact, shorten } from '../../lib/redact.ts'
import { COMMAND_TIMEOUT_MS, WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import { MAX_DELETES_PER_TXN } from './records.ts'

export const HISTORY_PREFIX = 'history/'
/** Each action has its own limit, so that tokens or reboots cannot push out a restore. */
export const MAX_EVENTS_PER_ACTION = 100

/** These names are stored. The first three are read from the join records, and stored only by a restore. */
export const ACTIONS = [
  'join', 'evict', 'remove', 'maintenance-begin', 'maintenance-end', 'restart', 'pause', 'resume', 'settings',
  'token-create', 'token-revoke', 'cert-issue', 'cert-forget', 'backup', 'defrag', 'ca-renew', 'rotation-start',
  'rotation-finish', 'rotation-abandon', 'restore', 'fence', 'unfence'
] as const
export type Action = typeof ACTIONS[number]

export interface HistoryEvent {
  /** An RFC 3339 timestamp, by the clock of the host that recorded the event. */
  readonly at: string
  /** `USER@HOST`, `token ID`, a member's name, or the policy that acted. */
  readonly actor: string
  readonly action: Action
  /** What the action applied to, such as a member's name. Empty if that is the whole cluster. */
  readonly subject: string
  readonly reason?: string | undefined
}

/** An event that happens now, unless it has a time. */
export type NewEvent = Omit<HistoryEvent, 'at'> & { readonly at?: string | undefined }

type EventTexts = Pick<HistoryEvent, 'actor' | 'subject' | 'reason'>

const MAX_TEXT_LENGTH = 500
/** Allows for the ellipsis of a shortened text. */
const EVENT_TEXT = { type: 'string', maxLength: MAX_TEXT_LENGTH + 1 } as const

const parseEvent = jsonParser({
  type: 'object',
  properties: { at: EVENT_TEXT, actor: EVENT_TEXT, subject: EVENT_TEXT, reason: EVENT_TEXT },
  required: ['at', 'actor', 'subject']
})

/** Returns the operation that records an event. Put it last in a transaction for {@link commitWithEvent}. */
export function putEvent ({ at = new Date().toISOString(), action, ...texts }: NewEvent): Op {
  const value = JSON.stringify({ at, ...cleanTexts(texts) })
  // The key depends only on the event, so a write that is repeated after a lost response records it once.
  const digest = createHash('sha256').update(value).digest('hex').slice(0, 8)
  return { op: 'put', key: `${prefixOf(action)}${at}-${digest}`, value }
}

/**
 * Runs a transaction that contains a {@link putEvent}. A full database refuses every put but allows deletes, so the
 * transaction is then repeated without its event.
 */
export async function commitWithEvent (store: Store, txn: Txn, options: CallOptions): Promise<EtcdResult<TxnReply>> {
  const result = await store.txn(txn, options)
  if (result.ok || result.failure.kind !== 'no-space') return result
  const omitEvent = (ops: readonly Op[] = []): Op[] => ops.filter(op => op.op !== 'put' || !isHistoryKey(op.key))
  return store.txn({ ...txn, success: omitEvent(txn.success), failure: omitEvent(txn.failure) }, options)
}

/** Records a change that has no transaction of its own, after it was made. Ignores failures, and awaits no election. */
export async function recordEvent (store: Store, event: NewEvent): Promise<void> {
  await store.txn({ compare: [], success: [putEvent(event)] }, { timeoutMs: WRITE_TIMEOUT_MS, requiresLeader: true })
}

/** Reports whether a key, relative to Lockkeeper's prefix, belongs to the history. */
export function isHistoryKey (key: string): boolean {
  return key.startsWith(HISTORY_PREFIX)
}

/** Lists the actions whose events may have changed, given an event of the watch. */
export function listChangedActions (change: WatchEvent): Action[] {
  return ACTIONS.filter(action => change.kind !== 'keys' || change.keys.some(key => key.startsWith(prefixOf(action))))
}

/** Reads the stored events from one member's own data, which needs no quorum. Skips malformed ones. */
export async function readEvents (store: Store): Promise<EtcdResult<HistoryEvent[]>> {
  const read = await readNewest(store, ACTIONS, MAX_EVENTS_PER_ACTION)
  if (!read.ok) return read
  const { reads } = read.value
  return ok(ACTIONS.flatMap((action, index) => reads[index]?.flatMap(pair => decodeEvent(action, pair) ?? []) ?? []))
}

/**
 * Deletes events beyond the limit, as many as fit into one transaction.
 * @returns false if etcd failed
 */
export async function pruneEvents (store: Store, actions: readonly Action[]): Promise<boolean> {
  const read = await readNewest(store, actions, MAX_EVENTS_PER_ACTION + MAX_DELETES_PER_TXN)
  if (!read.ok) return false
  const excess = read.value.reads.flatMap(pairs => pairs.slice(MAX_EVENTS_PER_ACTION))
  const success = excess.slice(0, MAX_DELETES_PER_TXN).map(({ key }): Op => ({ op: 'delete', key }))
  return success.length === 0 || (await store.txn({ compare: [], success }, { timeoutMs: WRITE_TIMEOUT_MS })).ok
}

/** Reads each action's keys. It selects by revision, so a host whose clock is ahead cannot push out later events. */
async function readNewest (store: Store, actions: readonly Action[], newest: number): Promise<EtcdResult<TxnReply>> {
  const reads = actions.map(action => ({ op: 'range', prefix: prefixOf(action), newest }) as const)
  return store.readLocal(reads, { timeoutMs: COMMAND_TIMEOUT_MS })
}

function prefixOf (action: Action): string {
  return `${HISTORY_PREFIX}${action}/`
}

function decodeEvent (action: Action, { value }: KeyValue): HistoryEvent | undefined {
  const event = parseEvent(value)
  return event && toEvent({ ...event, action })
}

/** Normalizes an event that comes from etcd. Returns undefined if its time is missing or malformed. */
export function toEvent ({ at, action, ...texts }: NewEvent): HistoryEvent | undefined {
  const atMs = parseTimestamp(at)
  return atMs === undefined ? undefined : { at: new Date(atMs).toISOString(), action, ...cleanTexts(texts) }
}

/** Removes tokens, and bounds the lengths. */
function cleanTexts ({ actor, subject, reason }: EventTexts): EventTexts {
  const clean = (text: string): string => shorten(redact(text), MAX_TEXT_LENGTH)
  return { actor: clean(actor), subject: clean(subject), reason: reason && clean(reason) }
}
