/**
 * Maintains the cluster view that all requests share: the member list, probe results and Lockkeeper's keys. A single
 * loop performs all refreshes, so the read load on etcd does not depend on the number of waiting joiners.
 */
import { hexId, memberId } from '../lib/etcd.ts'
import type { EtcdFailure, MemberId, WatchEvent } from '../lib/etcd.ts'
import { PROBE_TIMEOUT_MS, READ_TIMEOUT_MS } from '../lib/timeouts.ts'
import { failureToWait } from './failures.ts'
import { createMemberObserver } from './observer.ts'
import type { MemberObserver, ProbeOptions } from './observer.ts'
import type { AdmissionDeps, ProbeTargets } from './ports.ts'
import type { ViewSource } from './responses.ts'
import { explainStaleView, missingVoters, pendingMembers } from './rules/quorum.ts'
import { selectCopy } from './rules/settings.ts'
import type { SavedSettings } from './rules/settings.ts'
import { MIN_PROBE_TIMEOUT_MS } from './rules/timing.ts'
import { ALARMS, mustWait } from './rules/types.ts'
import type { Alarm, ClusterView, ObservedMember, Wait } from './rules/types.ts'
import { createDecoder } from './state/codec.ts'
import { isHistoryKey } from './state/history.ts'
import { LOCK_KEY } from './state/join-lock.ts'
import { buildStateReads, createEmptyState, decodeState, findNewestLease } from './state/read.ts'

/**
 * The poll interval while a member is pending adds directly to the duration of its join, so it is a fraction of that
 * duration. Most joins are over in a fraction of a second, whereas a member that never starts is polled for minutes.
 */
const PENDING_POLL = { fraction: 1 / 20, minMs: 20, maxMs: 250 }
/** The poll interval while the join lock is held and no member is pending. */
const LOCKED_POLL_MS = 100
/** The poll interval while joiners are queued or the cluster is degraded. */
const NORMAL_POLL_MS = 1_000
/**
 * The poll interval when idle. Any watch event triggers an earlier refresh. etcd closes a peer connection that is idle
 * for 5 s (rafthttp.DefaultConnReadTimeout), so at a longer interval, every probe would need a TLS handshake.
 */
const IDLE_POLL_MS = 4_000
/** The idle poll interval plus the slowest refresh. An older view is reported as an outage. */
export const MAX_VIEW_AGE_MS = 9_000

const STOPPED_RESPONDING = mustWait('EtcdUnreachable', 'etcd stopped responding')

export interface ViewCache extends ViewSource {
  /**
   * Returns a view whose read and probes all started after this call, or undefined if etcd is unavailable. Concurrent
   * calls share one refresh.
   * @param timeoutFactor multiplies the timeouts. The view's probes may then be too old to justify a promotion.
   */
  refresh: (timeoutFactor?: number) => Promise<ClusterView | undefined>
  /** Returns the time since the read of the latest view started, or Infinity if there is no view. */
  ageMs: () => number
  /** Registers a listener that runs after every refresh, including failed ones. */
  onRefresh: (listener: () => void) => void
  close: () => Promise<void>
}

export type ViewFeed = Pick<ViewCache, 'latest' | 'onRefresh'>

/** Calls `listener` now and after every refresh, unless the view is missing or stale, or its last call still runs. */
export function followViews (views: ViewFeed, listener: (view: ClusterView) => void | Promise<void>): void {
  let running: Promise<void> | undefined
  function notify (): void {
    const view = views.latest()
    if (view?.stale === false) running ??= listener(view)?.finally(() => { running = undefined })
  }
  notify()
  views.onRefresh(notify)
}

/** Returns a fresh view that can justify a write, or undefined if the view is missing or stale. */
export async function refreshForWrite (views: Pick<ViewCache, 'refresh'>): Promise<ClusterView | undefined> {
  const view = await views.refresh()
  return view?.stale === false ? view : undefined
}

interface RefreshResult {
  /** Undefined if etcd is unavailable. */
  readonly view: ClusterView | undefined
  /** Set if the view is missing or stale. */
  readonly outage: Wait | undefined
}

interface PendingRefresh {
  readonly timeoutFactor: number
  readonly resolve: (view: ClusterView | undefined) => void
}

/** The most urgent change that the watch has reported since the last refresh started. */
type UnreadChange = 'lock' | 'other' | undefined

/** What this host knows about the cluster without asking etcd. */
export interface LocalKnowledge {
  /** This node's copies of the settings, in case etcd has lost them. */
  readonly savedSettings?: readonly SavedSettings[] | undefined
  readonly isK0s?: boolean
}

/** Starts polling etcd in the background and returns the cache. */
export function startViewCache (deps: AdmissionDeps, known: LocalKnowledge = {}): ViewCache {
  const { clock, store } = deps
  const readView = createViewReader(deps, known)
  const closed = new AbortController()
  const listeners: Array<() => void> = []
  const waiters: PendingRefresh[] = []
  let sleepAbort = new AbortController()
  // Reads do not share `closed.signal`, because AbortSignal.any leaks memory into long-lived signals on Node 20.
  let readAbort = new AbortController()
  let isIdle = false
  let unreadChange: UnreadChange
  let latest: ClusterView | undefined
  let outage: Wait | undefined = mustWait('EtcdUnreachable', 'etcd has not responded yet')

  async function poll (): Promise<void> {
    while (!closed.signal.aborted) {
      // A caller that arrives during this read waits for the next one, since this read may predate the caller's write.
      const batch = waiters.splice(0)
      unreadChange = undefined
      sleepAbort = new AbortController()
      readAbort = new AbortController()
      const result = await readView(chooseProbeOptions(batch), readAbort.signal)
      // A read that `close` canceled is not an outage. Preserve the last view for requests that are still draining.
      if (readAbort.signal.aborted) {
        for (const { resolve } of batch) resolve(undefined)
        break
      }
      latest = result.view
      outage = result.outage
      for (const { resolve } of batch) resolve(latest)
      for (const listener of listeners) listener()
      const delayMs = nextPollDelayMs(result, unreadChange)
      isIdle = delayMs === IDLE_POLL_MS
      // On a slow link, the refresh itself would take the connections past their idle timeout.
      if (waiters.length === 0) await clock.sleep(isIdle ? Math.max(0, delayMs - ageMs()) : delayMs, sleepAbort.signal)
      isIdle = false
    }
    for (const { resolve } of waiters) resolve(undefined)
  }

  const polling = poll()
  const unsubscribe = store.onChange(event => {
    const change = classifyChange(event)
    if (unreadChange !== 'lock') unreadChange = change ?? unreadChange
    // If this replica noticed a released lock late, its joiner could lose its turn to one on another replica.
    if (change === 'lock' || (change === 'other' && isIdle)) sleepAbort.abort('changed')
  })
  const refresh = async (timeoutFactor = 1): Promise<ClusterView | undefined> => new Promise(resolve => {
    if (closed.signal.aborted) { resolve(undefined); return }
    waiters.push({ timeoutFactor, resolve })
    sleepAbort.abort('requested')
  })
  const ageMs = (): number => latest === undefined ? Infinity : clock.now() - latest.readAtMs

  return {
    latest: () => latest,
    recent: async () => isIdle && ageMs() > NORMAL_POLL_MS ? refresh() : latest,
    outage: () => outage ?? (ageMs() > MAX_VIEW_AGE_MS ? STOPPED_RESPONDING : undefined),
    refresh,
    ageMs,
    onRefresh: listener => { listeners.push(listener) },
    async close () {
      unsubscribe()
      for (const controller of [closed, readAbort, sleepAbort]) controller.abort()
      await polling
    }
  }
}

/** The history is not part of the view. */
function classifyChange (event: WatchEvent): UnreadChange {
  if (event.kind !== 'keys') return 'other'
  if (event.keys.includes(LOCK_KEY)) return 'lock'
  return event.keys.every(isHistoryKey) ? undefined : 'other'
}

function chooseProbeOptions (waiters: readonly PendingRefresh[]): ProbeOptions {
  const timeoutFactor = waiters.reduce((longest, waiter) => Math.max(longest, waiter.timeoutFactor), 1)
  return { probeAll: waiters.length > 0, timeoutFactor }
}

function nextPollDelayMs ({ view, outage }: RefreshResult, unreadChange: UnreadChange): number {
  if (unreadChange === 'lock') return 0
  const pending = view && pendingMembers(view).at(-1)
  if (pending !== undefined) {
    return Math.min(PENDING_POLL.maxMs, Math.max(PENDING_POLL.minMs, pending.observedForMs * PENDING_POLL.fraction))
  }
  if (view?.lock !== undefined) return LOCKED_POLL_MS
  const isHealthy = outage === undefined && view?.alarms.length === 0 && missingVoters(view).length === 0
  return isHealthy && view.queue.length === 0 && unreadChange === undefined ? IDLE_POLL_MS : NORMAL_POLL_MS
}

type ViewReader = (options: ProbeOptions, signal: AbortSignal) => Promise<RefreshResult>

/** Creates a reader that tries a linearizable read, and falls back to one endpoint's local member list. */
function createViewReader (deps: AdmissionDeps, { savedSettings = [], isK0s = false }: LocalKnowledge): ViewReader {
  const { clock, logger, membership } = deps
  const decode = createDecoder(logger)
  const observer = createMemberObserver(deps)
  let state = createEmptyState()
  let knownSettings = savedSettings
  let lastRevision = 0n
  let readTimeoutMs = READ_TIMEOUT_MS

  async function observeMembers (list: ProbeTargets, options: ProbeOptions): ReturnType<MemberObserver> {
    const observed = await observer(list, state.settings, options)
    // A read takes two round trips to the leader.
    readTimeoutMs = READ_TIMEOUT_MS + 2 * (observed.probeTimeoutMs / options.timeoutFactor - MIN_PROBE_TIMEOUT_MS)
    return observed
  }

  return async function readView (options, signal): Promise<RefreshResult> {
    const readAtMs = clock.now()
    const txn = { compare: [], success: buildStateReads(lastRevision) }
    const read = await membership.read(txn, { timeoutMs: readTimeoutMs * options.timeoutFactor, signal })
    if (read.ok) {
      const { list, reply } = read.value
      // A lower revision means that etcd was restored from a backup. The reply then lacks the join records, because the
      // read asked only for newer ones.
      if (reply.revision < lastRevision) {
        lastRevision = 0n
        state = { ...state, records: new Map() }
        return readView(options, signal)
      }
      lastRevision = reply.revision
      const clusterId = hexId(memberId(list.clusterId))
      const { records } = state
      state = decodeState(reply, list.members, { records, settings: selectCopy(knownSettings, clusterId) }, decode)
      if (state.settingsSource.kind === 'stored') knownSettings = [{ clusterId, ...state.settingsSource.version }]
      const observed = await observeMembers({ ...list, leaseId: findNewestLease(reply) }, options)
      const view = buildView({ readAtMs, stale: false, clusterId: list.clusterId, isK0s, ...observed, ...state })
      return { view, outage: undefined }
    }

    const { failure } = read
    const outage = failureToWait(failure)
    // Falling back to a stale view would misreport these failures as a loss of quorum.
    if (failure.kind === 'auth' || failure.kind === 'endpoints-disagree') return { view: undefined, outage }
    const local = await membership.readLocal({ timeoutMs: PROBE_TIMEOUT_MS * options.timeoutFactor, signal })
    if (!local.ok) return { view: undefined, outage }
    const observed = await observeMembers(local.value, options)
    const knownAlarm = failure.kind === 'corrupt' ? 'CORRUPT' : undefined
    const { clusterId } = local.value
    const lastKnown = { ...state, maintenance: undefined }
    const view = buildView({ readAtMs, stale: true, clusterId, isK0s, ...observed, ...lastKnown }, knownAlarm)
    return { view, outage: explainFailedRead(view, failure) }
  }
}

/** The local read proves that etcd is reachable, and only the probes can show that it has no quorum. */
function explainFailedRead (view: ClusterView, failure: EtcdFailure): Wait {
  const outage = failureToWait(failure)
  const isSpecific = outage.reason === 'Alarm' || outage.reason === 'EtcdBusy'
  return isSpecific ? outage : explainStaleView(view, `: ${failure.message}`)
}

/**
 * Derives the leader and the alarms from the members' statuses. `knownAlarm` is set if an alarm caused the read to
 * fail.
 */
function buildView (base: Omit<ClusterView, 'leader' | 'alarms'>, knownAlarm?: Alarm): ClusterView {
  const errors = base.members.flatMap(({ status }) => status?.errors ?? [])
  const isActive = (alarm: Alarm): boolean =>
    alarm === knownAlarm || errors.some(error => error.includes(`alarm:${alarm}`))
  return { ...base, leader: findLeader(base.members), alarms: ALARMS.filter(isActive) }
}

/**
 * Prefers the leader's own status and falls back to any voter's. Learners are ignored because they keep reporting a
 * leader that has died.
 */
function findLeader (members: readonly ObservedMember[]): MemberId | undefined {
  const reportedLeaders = members.flatMap(({ status, isLearner }) => isLearner ? [] : status?.leader ?? [])
  return members.find(({ id, status }) => status?.leader === id)?.id ?? reportedLeaders[0]
}
