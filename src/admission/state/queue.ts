/**
 * The line of joiners that wait. An entry costs one write; asking again only keeps its lease alive. The order is that
 * of the keys' create revisions, the same for every replica. But those whose token has had more failed joins come
 * later: one token could otherwise fill the line with joiners that never start, and keep the slot for hours. No request
 * waits for the writing.
 */
import { createHash } from 'node:crypto'
import type { KeyValue, EtcdResult, TxnReply, AdmissionDeps } from '../ports.ts'
import type { ClusterView, JoinRequest, QueueEntry } from '../rules/types.ts'
import type { Policy } from '../rules/policy.ts'
import { summarizeFailedJoins } from '../rules/ownership.ts'
import { parseLockValue } from './codec.ts'
import { revokeLease } from './lease.ts'

export const QUEUE_PREFIX = 'queue/'

const CALL_TIMEOUT_MS = 2_000
/** A place is renewed up to this often a TTL, whenever its joiner asks. */
const RENEWALS_PER_TTL = 3
/** An etcd that takes no entry (NOSPACE, an election) is not asked again for every joiner. */
const RETRY_AFTER_FAILURE_MS = 1_000
/**
 * The head start of each older joiner that is not held here, and the most that it comes to. Another server may hold it,
 * or it was told to wait a moment ago, and is about to ask again. The oldest one waits for nobody. It costs little, for
 * after a join etcd adds no member for 5 s.
 */
const RANK_DELAY_MS = 500
const MAX_RANK_DELAY_MS = 3_000

export function decodeQueueEntry ({ key, value, createRevision, leaseId }: KeyValue): QueueEntry | undefined {
  const entry = parseLockValue(value)
  if (entry === undefined) return undefined
  const { node, peerAddress, tokenId, replica, since } = entry
  return { key, node, peerAddress, tokenId, replica, since, createRevision, leaseId }
}

/** One joiner in the line, for as long as its request is held here. */
export interface Waiter {
  /** Takes its place, or renews it. False: the line is full. */
  enter: (view: ClusterView) => boolean
  /** 0 for the next; undefined while it has no place. */
  position: (view: ClusterView) => number | undefined
  /** Must one that is before it be let in first? */
  mustYield: (view: ClusterView) => boolean
  /** The head start of those before it that are not held here. Milliseconds. */
  headStartMs: (view: ClusterView) => number
  /** The joiner has been let in, or refused: it gives its place up. */
  leave: (view: ClusterView) => void
  /** Its request is no longer held. It keeps its place, for it will ask again. */
  letGo: () => void
}

export interface JoinQueue {
  hold: (request: JoinRequest) => Waiter
}

interface Place {
  readonly leaseId: string
  readonly revision: bigint
  readonly tokenId: string | undefined
  /** A view that was read later shows whether there is such a place still. Milliseconds, as all times here. */
  readonly knownAtMs: number
  /** By this replica. */
  renewedAtMs: number
}

/** The line as this replica knows it. All maps are by the key of the entry. */
interface State {
  readonly world: AdmissionDeps
  readonly policy: Policy
  readonly replica: string
  /** All places: those of the last view, and those taken here since. */
  readonly places: Map<string, Place>
  /** When the last view was read. */
  viewedAtMs: number
  /** How many requests of each joiner are held here. */
  readonly held: Map<string, number>
  /**
   * The tokens of those that are taking a place at this moment: a crowd that arrives within one view must not get past
   * the limit.
   */
  readonly taking: Map<string, string | undefined>
  failedAtMs: number
}

export function createQueue (world: AdmissionDeps, policy: Policy, replica: string): JoinQueue {
  const state: State = {
    world,
    policy,
    replica,
    places: new Map(),
    viewedAtMs: -Infinity,
    held: new Map(),
    taking: new Map(),
    failedAtMs: -Infinity
  }
  return { hold: request => hold(state, request) }
}

function hold (state: State, request: JoinRequest): Waiter {
  const { world, places, held, taking } = state
  const key = keyOf(request)
  held.set(key, (held.get(key) ?? 0) + 1)

  /** Tells whose places are before its own. */
  const before = (view: ClusterView): (other: string) => boolean => {
    follow(state, view)
    const own = places.get(key)?.revision
    const failed = summarizeFailedJoins(view).countByToken
    const ownFailed = failed.get(request.token?.id) ?? 0
    return other => {
      const place = places.get(other)
      if (place === undefined || other === key) return false
      const theirFailed = failed.get(place.tokenId) ?? 0
      return theirFailed === ownFailed ? own === undefined || place.revision < own : theirFailed < ownFailed
    }
  }
  const older = (view: ClusterView): string[] => {
    const isBefore = before(view)
    return [...places.keys()].filter(isBefore)
  }
  return {
    enter: view => enter(state, key, request, view),
    position (view) {
      const others = older(view)
      if (places.has(key)) return others.length
      return taking.has(key) ? places.size + taking.size - 1 : undefined
    },
    mustYield (view) {
      // Joiners may sleep for a minute between their requests, and one that never starts asks again at once.
      if (summarizeFailedJoins(view).peerUrls.has(request.peerUrl)) return older(view).length > 0
      // Any other yields only to joiners that are present, since their requests are held here.
      return [...held.keys()].some(before(view))
    },
    headStartMs (view) {
      const others = older(view).filter(other => !held.has(other))
      return Math.min(MAX_RANK_DELAY_MS, others.length * RANK_DELAY_MS)
    },
    leave (view) {
      follow(state, view)
      taking.delete(key)
      const place = places.get(key)
      places.delete(key)
      if (place !== undefined) void revokeLease(world, place.leaseId)
    },
    letGo () {
      const left = (held.get(key) ?? 1) - 1
      if (left > 0) held.set(key, left)
      else held.delete(key)
    }
  }
}

function keyOf ({ node, peerUrl }: JoinRequest): string {
  return QUEUE_PREFIX + createHash('sha256').update(`${node}\n${peerUrl}`).digest('hex').slice(0, 32)
}

/** Places are taken, and given up, through other servers too. */
function follow (state: State, { queue: line, readAtMs: takenAtMs, stale }: ClusterView): void {
  const { places, viewedAtMs } = state
  if (stale || takenAtMs <= viewedAtMs) return
  state.viewedAtMs = takenAtMs
  const leases = new Set(line.map(entry => entry.leaseId))
  for (const [key, { leaseId, knownAtMs }] of places) {
    if (knownAtMs < takenAtMs && !leases.has(leaseId)) places.delete(key)
  }
  for (const { key, leaseId, createRevision: revision, tokenId } of line) {
    if (!places.has(key)) places.set(key, { leaseId, revision, tokenId, knownAtMs: takenAtMs, renewedAtMs: -Infinity })
  }
}

/** @returns false when the line is full */
function enter (state: State, key: string, request: JoinRequest, view: ClusterView): boolean {
  const { world: { clock }, policy, places, taking } = state
  follow(state, view)
  const place = places.get(key)
  if (place !== undefined) {
    const isDue = clock.now() - place.renewedAtMs >= policy.queueTtlMs / RENEWALS_PER_TTL
    if (isDue) void renew(state, key, place)
    return true
  }
  if (taking.has(key) || clock.now() - state.failedAtMs < RETRY_AFTER_FAILURE_MS) return true
  const tokens = [...[...places.values()].map(({ tokenId }) => tokenId), ...taking.values()]
  const tokenId = request.token?.id
  // The other half is for joiners with other tokens.
  const isTokenFull = tokenId !== undefined && tokens.filter(id => id === tokenId).length >= policy.maxQueueLength / 2
  if (tokens.length >= policy.maxQueueLength || isTokenFull) return false
  void take(state, key, request)
  return true
}

async function renew ({ world: { clock, store }, places }: State, key: string, place: Place): Promise<void> {
  place.renewedAtMs = clock.now()
  const kept = await store.leaseKeepAlive(place.leaseId, { timeoutMs: CALL_TIMEOUT_MS })
  if (!kept.ok && kept.failure.kind === 'lease-not-found') places.delete(key)
}

async function take (state: State, key: string, request: JoinRequest): Promise<void> {
  const { world, world: { clock, store }, policy, places, taking } = state
  const tokenId = request.token?.id
  taking.set(key, tokenId)
  const renewedAtMs = clock.now()
  const granted = await store.leaseGrant(policy.queueTtlMs, { timeoutMs: CALL_TIMEOUT_MS })
  const written = granted.ok ? await writeEntry(state, key, request, granted.value) : granted
  const isStillWanted = taking.has(key)
  taking.delete(key)
  if (granted.ok && written.ok && written.value.succeeded && isStillWanted) {
    const { revision } = written.value
    places.set(key, { leaseId: granted.value, revision, tokenId, knownAtMs: clock.now(), renewedAtMs })
    return
  }
  // The entry may stand there all the same. Without its lease it goes.
  if (granted.ok) void revokeLease(world, granted.value)
  const [other] = written.ok ? written.value.reads[0] ?? [] : []
  if (other !== undefined) {
    const { leaseId, createRevision: revision } = other
    places.set(key, { leaseId, revision, tokenId, knownAtMs: clock.now(), renewedAtMs })
  } else if (isStillWanted) {
    state.failedAtMs = clock.now()
  }
}

/** Succeeds where there is none yet, and reads the one that there is otherwise. */
async function writeEntry (
  { world: { clock, store }, replica }: State, key: string, { node, peerAddress, token }: JoinRequest, leaseId: string
): Promise<EtcdResult<TxnReply>> {
  const value = JSON.stringify({ node, peerAddress, tokenId: token?.id, replica, since: clock.date() })
  return store.txn({
    compare: [{ key, createRevision: 0n }],
    success: [{ op: 'put', key, value, leaseId }],
    failure: [{ op: 'get', key }]
  }, { timeoutMs: CALL_TIMEOUT_MS })
}
