/**
 * The queue of waiting joiners. It provides fairness only; safety comes from the join lock.
 *
 * Each joiner has one leased key, which the joiner's retries renew. Writes happen in the background and never delay a
 * response.
 *
 * Entries are ordered by their token's number of failed joins, then by create revision, so all replicas agree on the
 * order. With plain FIFO, one token could block admission for hours by queuing joiners that never start.
 */
import { hash } from 'node:crypto'
import type { EtcdResult, KeyValue, TxnReply } from '../../lib/etcd.ts'
import { QUEUED_RETRY_AFTER_SECONDS } from '../../lib/reasons.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { AdmissionDeps } from '../ports.ts'
import { summarizeFailedJoins } from '../rules/ownership.ts'
import type { Policy } from '../rules/policy.ts'
import { createQueueComparator, listWaiting } from '../rules/queue-order.ts'
import type { ClusterView, JoinRequest, LockValue, QueueEntry } from '../rules/types.ts'
import { parseLockValue } from './codec.ts'
import { revokeLease } from './lease.ts'

export const QUEUE_PREFIX = 'queue/'

/** Limits the keep-alives for an entry, however often its joiner retries. */
const MAX_RENEWALS_PER_TTL = 3
/** How long to pause entry creation after a write fails, for example during an election or a NOSPACE alarm. */
const WRITE_BACKOFF_MS = 1_000
/**
 * The delay for each joiner ahead in the queue that has no request open on this replica. Such a joiner may be waiting
 * on another replica, be about to retry, or have given up, so it gets a bounded head start. That covers its
 * Retry-After, and a second for its request to arrive.
 */
const HEAD_START_MS = QUEUED_RETRY_AFTER_SECONDS * 1_000 + 1_000
/** k0s ignores Retry-After and sleeps for up to a minute, so a longer head start would only leave the lock idle. */
const K0S_HEAD_START_MS = 500
/** Keeps many abandoned entries from blocking the queue. By default, a cluster has no room for more joiners. */
const MAX_HEAD_STARTS = 6
/** A joiner that obeys Retry-After would have sent several requests in this time. */
const IDLE_AFTER_MS = 5_000

export interface JoinQueue {
  /** Registers an open request without enqueuing its joiner. Call `detach` on the result when the request completes. */
  attach: (request: JoinRequest) => Waiter
  /** Marks the entries of this replica's joiners that have stopped asking, and unmarks those that are back. */
  markIdle: (view: ClusterView) => Promise<void>
}

/** An open request's handle on the queue. */
export interface Waiter {
  /** Creates or renews the joiner's entry in the background. Returns false if the queue is full. */
  enqueue: (view: ClusterView) => boolean
  /** Deletes the joiner's entry in the background. */
  dequeue: (view: ClusterView) => void
  /** Reports whether the joiner has an entry, as far as this replica knows. */
  isQueued: () => boolean
  /** Returns the joiner's zero-based position among the waiting joiners, or undefined if it is not one of them. */
  position: (view: ClusterView) => number | undefined
  /**
   * Reports whether another joiner must be admitted first.
   * @param ownLockRevision set if the joiner holds the join lock. It serves as the position of a joiner with no entry.
   */
  mustYield: (view: ClusterView, ownLockRevision?: bigint) => boolean
  /** Returns how long the join lock must have been free before this joiner may try to acquire it. */
  headStartMs: (view: ClusterView) => number
  /** Unregisters the request. The entry remains, so the joiner retains its position when it retries. */
  detach: () => void
}

type QueuedJoiner = Pick<QueueEntry, 'node' | 'peerAddress' | 'tokenId'>

interface CachedEntry extends QueuedJoiner {
  readonly leaseId: string
  readonly createRevision: bigint
  readonly cachedAtMs: number
  /** When this replica last renewed the lease. */
  renewedAtMs: number
  /** When the joiner's last request to this replica ended. Unset if there was none, or once it counts as idle. */
  askedAtMs?: number | undefined
}

/** This replica's copy of the queue. All maps are indexed by etcd key. */
interface QueueState {
  readonly deps: AdmissionDeps
  readonly policy: () => Policy
  readonly replicaId: string
  /** The entries in the last view, plus those that this replica has created since. */
  readonly entries: Map<string, CachedEntry>
  /** The number of open requests per joiner. */
  readonly openRequests: Map<string, number>
  /** The entries that are being written. These count toward the limits, so a burst cannot exceed them. */
  readonly pendingWrites: Map<string, QueuedJoiner>
  /** The `readAtMs` of the last view that was merged into `entries`. */
  lastSyncMs: number
  lastWriteFailureMs: number
}

/** Decodes a queue entry. Returns undefined if it is malformed. */
export function decodeQueueEntry ({ key, value, createRevision, leaseId }: KeyValue): QueueEntry | undefined {
  const entry = parseLockValue(value)
  if (entry === undefined) return undefined
  const { node, peerAddress, tokenId, replica, since, isIdle } = entry
  return { key, node, peerAddress, tokenId, replica, since, isIdle, createRevision, leaseId }
}

/** Creates a server replica's client for the shared queue. */
export function createQueue (deps: AdmissionDeps, policy: () => Policy, replicaId: string): JoinQueue {
  const state: QueueState = {
    deps,
    policy,
    replicaId,
    entries: new Map(),
    openRequests: new Map(),
    pendingWrites: new Map(),
    lastSyncMs: -Infinity,
    lastWriteFailureMs: -Infinity
  }
  return { attach: request => attach(state, request), markIdle: async view => markIdle(state, view) }
}

/** The mark is stored, because only this replica sees the requests, and every replica reports the queue. */
async function markIdle ({ deps, entries, openRequests }: QueueState, view: ClusterView): Promise<void> {
  for (const { key, createRevision, leaseId, ...stored } of view.queue) {
    const entry = entries.get(key)
    const askedAtMs = openRequests.has(key) ? deps.clock.now() : entry?.askedAtMs
    if (entry === undefined || askedAtMs === undefined) continue
    const isIdle = deps.clock.now() - askedAtMs >= IDLE_AFTER_MS
    // The joiner may have moved to another replica, which then has the last word.
    if (isIdle) entry.askedAtMs = undefined
    if (isIdle === (stored.isIdle ?? false)) continue
    const put = { op: 'put', key, value: JSON.stringify({ ...stored, isIdle }), leaseId } as const
    await deps.store.txn({ compare: [{ key, createRevision }], success: [put] }, { timeoutMs: WRITE_TIMEOUT_MS })
  }
}

function attach (state: QueueState, request: JoinRequest): Waiter {
  const { entries, openRequests, pendingWrites } = state
  const key = entryKey(request)
  openRequests.set(key, (openRequests.get(key) ?? 0) + 1)

  /** Returns a predicate that matches the keys of the entries ahead of this joiner. */
  function createAheadFilter (view: ClusterView, ownLockRevision?: bigint): (otherKey: string) => boolean {
    syncWithView(state, view)
    const own = { tokenId: request.token?.id, createRevision: entries.get(key)?.createRevision ?? ownLockRevision }
    const compare = createQueueComparator(view)
    return otherKey => {
      const other = entries.get(otherKey)
      return other !== undefined && otherKey !== key && compare(other, own) < 0
    }
  }

  function listKeysAhead (view: ClusterView): string[] {
    const isAhead = createAheadFilter(view)
    return [...entries.keys()].filter(isAhead)
  }

  return {
    enqueue: view => enqueue(state, key, request, view),
    dequeue: view => dequeue(state, key, view),
    isQueued: () => entries.has(key) || pendingWrites.has(key),
    position (view) {
      syncWithView(state, view)
      const own = entries.get(key) ?? pendingWrites.get(key)
      if (own === undefined) return undefined
      const position = listWaiting(view, [...new Map([...pendingWrites, ...entries]).values()]).indexOf(own)
      return position === -1 ? undefined : position
    },
    mustYield (view, ownLockRevision) {
      // A joiner whose last join failed yields to every entry ahead. If it retried immediately after each eviction, it
      // would otherwise starve joiners that sleep for up to a minute between requests.
      // Other joiners yield only to open requests, so that an abandoned entry does not block the queue.
      const isAhead = createAheadFilter(view, ownLockRevision)
      const rivals = summarizeFailedJoins(view).peerUrls.has(request.peerUrl) ? entries : openRequests
      return [...rivals.keys()].some(isAhead)
    },
    headStartMs (view) {
      const absentCount = listKeysAhead(view).filter(otherKey => !openRequests.has(otherKey)).length
      return Math.min(absentCount, MAX_HEAD_STARTS) * (view.isK0s ? K0S_HEAD_START_MS : HEAD_START_MS)
    },
    detach () {
      const remaining = (openRequests.get(key) ?? 1) - 1
      if (remaining > 0) openRequests.set(key, remaining)
      else openRequests.delete(key)
      const entry = entries.get(key)
      if (entry !== undefined) entry.askedAtMs = state.deps.clock.now()
    }
  }
}

function entryKey ({ node, peerUrl }: JoinRequest): string {
  return QUEUE_PREFIX + hash('sha256', `${node}\n${peerUrl}`, 'hex').slice(0, 32)
}

/** Updates the cached entries to reflect expired leases and changes by other replicas. */
function syncWithView (state: QueueState, { queue, readAtMs, stale }: ClusterView): void {
  const { entries } = state
  if (stale || readAtMs <= state.lastSyncMs) return
  state.lastSyncMs = readAtMs
  const leaseIds = new Set(queue.map(entry => entry.leaseId))
  for (const [key, { leaseId, cachedAtMs }] of entries) {
    // An entry that was written after the read started may be missing from the view even though it exists.
    if (cachedAtMs < readAtMs && !leaseIds.has(leaseId)) entries.delete(key)
  }
  for (const entry of queue) {
    if (!entries.has(entry.key)) entries.set(entry.key, { ...entry, cachedAtMs: readAtMs, renewedAtMs: -Infinity })
  }
}

function enqueue (state: QueueState, key: string, request: JoinRequest, view: ClusterView): boolean {
  const { deps: { clock }, policy, entries, pendingWrites } = state
  syncWithView(state, view)
  const entry = entries.get(key)
  if (entry !== undefined) {
    const isRenewalDue = clock.now() - entry.renewedAtMs >= policy().queueTtlMs / MAX_RENEWALS_PER_TTL
    if (isRenewalDue) void renewEntry(state, key, entry)
    return true
  }
  if (pendingWrites.has(key) || clock.now() - state.lastWriteFailureMs < WRITE_BACKOFF_MS) return true
  if (isFull(state, request.token?.id)) return false
  void createEntry(state, key, request)
  return true
}

function dequeue (state: QueueState, key: string, view: ClusterView): void {
  syncWithView(state, view)
  state.pendingWrites.delete(key)
  const entry = state.entries.get(key)
  state.entries.delete(key)
  if (entry !== undefined) void revokeLease(state.deps, entry.leaseId)
}

/** Reports whether the queue is full for a token. One token may occupy at most half of the queue. */
function isFull ({ policy, entries, pendingWrites }: QueueState, tokenId: string | undefined): boolean {
  const tokenIds = [...entries.values(), ...pendingWrites.values()].map(entry => entry.tokenId)
  if (tokenIds.length >= policy().maxQueueLength) return true
  return tokenId !== undefined && tokenIds.filter(id => id === tokenId).length >= policy().maxQueueLength / 2
}

async function renewEntry ({ deps, entries }: QueueState, key: string, entry: CachedEntry): Promise<void> {
  entry.renewedAtMs = deps.clock.now()
  const renewed = await deps.store.leaseKeepAlive(entry.leaseId, { timeoutMs: WRITE_TIMEOUT_MS })
  if (!renewed.ok && renewed.failure.kind === 'lease-not-found') entries.delete(key)
}

async function createEntry (state: QueueState, key: string, request: JoinRequest): Promise<void> {
  const { deps, policy, entries, pendingWrites } = state
  const { clock, store } = deps
  const joiner = { node: request.node, peerAddress: request.peerAddress, tokenId: request.token?.id }
  pendingWrites.set(key, joiner)
  const times = { renewedAtMs: clock.now(), askedAtMs: clock.now() }
  const granted = await store.leaseGrant(policy().queueTtlMs, { timeoutMs: WRITE_TIMEOUT_MS })
  const written = granted.ok ? await putIfAbsent(state, key, request, granted.value) : granted
  // The joiner may have been admitted or refused while the write was in flight.
  const wasDequeued = !pendingWrites.has(key)
  pendingWrites.delete(key)
  if (granted.ok && written.ok && written.value.succeeded && !wasDequeued) {
    const createRevision = written.value.revision
    entries.set(key, { ...joiner, leaseId: granted.value, createRevision, cachedAtMs: clock.now(), ...times })
    return
  }

  // Even a failed write may have been applied. Revoking the lease deletes the entry in that case too.
  if (granted.ok) void revokeLease(deps, granted.value)
  const [existing] = written.ok ? written.value.reads[0] ?? [] : []
  if (existing !== undefined) {
    // The joiner is already queued, typically through another replica, and retains that position.
    const { leaseId, createRevision } = existing
    entries.set(key, { ...joiner, leaseId, createRevision, cachedAtMs: clock.now(), ...times })
  } else if (!wasDequeued) {
    state.lastWriteFailureMs = clock.now()
  }
}

/** Writes the entry if its key does not exist, and reads the existing entry otherwise. */
async function putIfAbsent (
  { deps, replicaId }: QueueState, key: string, { node, peerAddress, token }: JoinRequest, leaseId: string
): Promise<EtcdResult<TxnReply>> {
  const entry: LockValue = { node, peerAddress, tokenId: token?.id, replica: replicaId, since: deps.clock.date() }
  return deps.store.txn({
    compare: [{ key, createRevision: 0n }],
    success: [{ op: 'put', key, value: JSON.stringify(entry), leaseId }],
    failure: [{ op: 'get', key }]
  }, { timeoutMs: WRITE_TIMEOUT_MS })
}
