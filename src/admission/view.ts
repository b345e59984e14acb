/**
 * The one view of the cluster that all requests share. It is read again in the background, and anew for whoever is
 * about to change something.
 */
import { failureToWait } from './failures.ts'
import { createDecoder, parseJoiner, parseLockValue, parsePause, parseReplica } from './state/codec.ts'
import type { Decoder } from './state/codec.ts'
import { QUEUE_PREFIX, decodeQueueEntry } from './state/queue.ts'
import { PAUSE_KEY } from './state/pause.ts'
import { decodeRecord, mergeRecords, sortByModRevision, RECORDS_PREFIX } from './state/records.ts'
import { REPLICAS_PREFIX } from './state/replicas.ts'
import { PENDING_OWNER_KEY, LOCK_KEY } from './state/join-lock.ts'
import { parseUnreachable, UNREACHABLE_PREFIX } from './state/unreachable.ts'
import type { MemberList, ReadOp, TxnReply, AdmissionDeps } from './ports.ts'
import { observe, toObservedMembers } from './rules/observe.ts'
import type { Observations } from './rules/observe.ts'
import { missingVoters } from './rules/quorum.ts'
import { isPending, mustWait } from './rules/types.ts'
import type { Alarm, ClusterView, Member, MemberId, ObservedMember, Pause, LockValue, Wait } from './rules/types.ts'

/** Between readings while a member is pending or the slot is held: a join waits for etcd, not for us. */
const BUSY_MS = 100
/** Between readings while somebody waits, a voter is missing, or etcd does not serve. */
const WATCHFUL_MS = 1_000
/** Between readings while nothing happens. A change of what Lockkeeper keeps in etcd ends the pause. */
const RESTING_MS = 5_000
/** For a linearizable reading. An election takes 1 to 2 s; a joiner is told of it rather than kept waiting. */
const READ_TIMEOUT_MS = 2_000
/** When the last view is older than this, etcd has stopped answering: a pause, and the longest reading. */
const GOOD_FOR_MS = 9_000
/** For the local answer of one endpoint. */
const LOCAL_TIMEOUT_MS = 1_000
/** For a look at one member: less than the window in which it counts as alive. */
const PROBE_TIMEOUT_MS = 700
/** Voters are looked at no more often than this in the background; pending members at every reading. */
const PROBE_EVERY_MS = 300

const STOPPED_ANSWERING = mustWait('EtcdUnreachable', 'etcd has stopped answering')

export interface ViewCache {
  /** The newest view; undefined when the last reading found no etcd that answers. */
  latest: () => ClusterView | undefined
  /** As `latest`, read again if that is older than a second while nothing happens. */
  recent: () => Promise<ClusterView | undefined>
  /** Why the latest view is not to be relied upon; undefined when etcd answered with a quorum a moment ago. */
  outage: () => Wait | undefined
  /** A view whose reading, and whose look at each member, began after this call; undefined when no etcd answers. */
  refresh: () => Promise<ClusterView | undefined>
  /** Calls back after every reading, a failed one too. */
  onRefresh: (listener: () => void) => void
  close: () => Promise<void>
}

/** What Lockkeeper keeps in etcd. */
type Memory = Pick<ClusterView, 'lock' | 'pendingOwner' | 'queue' | 'unreachable' | 'pause' | 'replicas' | 'records'>

export function startViewCache (world: AdmissionDeps): ViewCache {
  const { clock, store } = world
  const read = createReader(world)
  const closed = new AbortController()
  const listeners: Array<() => void> = []
  let askers: Array<(view: ClusterView | undefined) => void> = []
  let pauseAbort = new AbortController()
  let isResting = false
  /** What has changed in etcd since the last reading began: the slot, or only something else that we keep there. */
  let changed: 'lock' | 'other' | undefined
  /** A new one for each reading: AbortSignal.any leaks memory into a signal that lives on (Node 20). */
  let readAbort = new AbortController()
  let latest: ClusterView | undefined
  let trouble: Wait | undefined = mustWait('EtcdUnreachable', 'etcd has not answered yet')

  async function run (): Promise<void> {
    while (!closed.signal.aborted) {
      const asked = askers
      askers = []
      changed = undefined
      pauseAbort = new AbortController()
      readAbort = new AbortController()
      const reading = await read(asked.length > 0, readAbort.signal)
      // Cut short by `close`, it says nothing of etcd.
      if (readAbort.signal.aborted) {
        for (const answer of asked) answer(undefined)
        break
      }
      latest = reading.view
      trouble = reading.trouble
      for (const answer of asked) answer(latest)
      for (const listener of listeners) listener()
      const pauseMs = pauseAfter(reading, changed)
      isResting = pauseMs === RESTING_MS
      if (askers.length === 0) await clock.sleep(pauseMs, pauseAbort.signal)
      isResting = false
    }
    for (const answer of askers) answer(undefined)
  }
  const running = run()
  const off = store.onChange(change => {
    const isSlot = change.kind === 'keys' && change.keys.includes(LOCK_KEY)
    changed = isSlot ? 'lock' : changed ?? 'other'
    // Whoever is next must not lose its turn because its server looks later than the others.
    if (isResting || isSlot) pauseAbort.abort('changed')
  })
  const fresh = async (): Promise<ClusterView | undefined> => new Promise(resolve => {
    if (closed.signal.aborted) { resolve(undefined); return }
    askers.push(resolve)
    pauseAbort.abort('asked')
  })

  const ageMs = (): number => latest === undefined ? Infinity : clock.now() - latest.readAtMs

  return {
    latest: () => latest,
    recent: async () => isResting && ageMs() > WATCHFUL_MS ? fresh() : latest,
    outage: () => trouble ?? (ageMs() > GOOD_FOR_MS ? STOPPED_ANSWERING : undefined),
    refresh: fresh,
    onRefresh: listener => { listeners.push(listener) },
    async close () {
      off()
      for (const controller of [closed, readAbort, pauseAbort]) controller.abort()
      await running
    }
  }
}

function pauseAfter ({ view, trouble }: Reading, changed: 'lock' | 'other' | undefined): number {
  if (changed === 'lock') return 0
  if (view?.lock !== undefined || view?.members.some(isPending) === true) return BUSY_MS
  const isFine = trouble === undefined && view?.alarms.length === 0 && missingVoters(view).length === 0
  return isFine && view.queue.length === 0 && changed === undefined ? RESTING_MS : WATCHFUL_MS
}

interface Reading {
  /** Undefined when no etcd answers. */
  readonly view: ClusterView | undefined
  /** Why there is none, or only what one endpoint believes. */
  readonly trouble: Wait | undefined
}

/** @returns reads the cluster; `isAsked` when somebody is to act on it, and nothing in it may be older than the call */
function createReader (world: AdmissionDeps): (isAsked: boolean, signal: AbortSignal) => Promise<Reading> {
  const { clock, membership, prober } = world
  const decode = createDecoder(world.logger)
  let observations: Observations = new Map()
  /** Pending at the last look: one that has become a voter since may not have run then. */
  let joining: ReadonlySet<MemberId> = new Set()
  let memory: Memory = {
    lock: undefined,
    pendingOwner: undefined,
    queue: [],
    unreachable: [],
    pause: undefined,
    replicas: [],
    records: new Map()
  }
  let readUpTo = 0n

  async function lookAt (list: MemberList, isAsked: boolean): Promise<readonly ObservedMember[]> {
    // A member was alive when it was asked, not when its answer was read: this process may have been frozen in between.
    const askedAtMs = clock.now()
    const isDue = (member: Member): boolean => {
      const probedAtMs = observations.get(member.id)?.lastProbeMs ?? -Infinity
      return isAsked || isPending(member) || joining.has(member.id) || askedAtMs - probedAtMs >= PROBE_EVERY_MS
    }
    const probes = await prober.probe({ ...list, members: list.members.filter(isDue) }, PROBE_TIMEOUT_MS)
    joining = new Set(list.members.filter(isPending).map(({ id }) => id))
    observations = observe(observations, list.members, probes, askedAtMs)
    return toObservedMembers(list.members, observations, clock.now())
  }

  return async (isAsked, signal) => {
    const takenAtMs = clock.now()
    const reads = readsSince(readUpTo)
    const reading = await membership.read({ compare: [], success: reads }, { timeoutMs: READ_TIMEOUT_MS, signal })
    if (reading.ok) {
      const { list, reply } = reading.value
      // An etcd restored from a backup has lower revisions: what is known of its records is worth nothing then.
      const isRestored = reply.revision < readUpTo
      readUpTo = isRestored ? 0n : reply.revision
      memory = memoryFrom(reply, list.members, isRestored ? new Map() : memory.records, decode)
      const members = await lookAt(list, isAsked)
      return { view: viewOf({ readAtMs: takenAtMs, stale: false, list, members, memory }), trouble: undefined }
    }
    const trouble = failureToWait(reading.failure)
    // It may well have a quorum, and does not say so to strangers.
    if (reading.failure.kind === 'auth') return { view: undefined, trouble }
    const local = await membership.readLocal({ timeoutMs: LOCAL_TIMEOUT_MS, signal })
    if (!local.ok) return { view: undefined, trouble }
    const members = await lookAt(local.value, isAsked)
    const isCorrupt = reading.failure.kind === 'corrupt'
    return {
      view: viewOf({ readAtMs: takenAtMs, stale: true, list: local.value, members, memory, isCorrupt }),
      trouble: trouble.reason === 'EtcdUnreachable'
        ? mustWait('NoQuorum', `etcd has no quorum: ${reading.failure.message}`)
        : trouble
    }
  }
}

function readsSince (readUpTo: bigint): ReadOp[] {
  return [
    { op: 'get', key: LOCK_KEY },
    { op: 'get', key: PENDING_OWNER_KEY },
    { op: 'range', prefix: QUEUE_PREFIX },
    { op: 'range', prefix: UNREACHABLE_PREFIX },
    { op: 'get', key: PAUSE_KEY },
    { op: 'range', prefix: REPLICAS_PREFIX },
    { op: 'range', prefix: RECORDS_PREFIX, ...readUpTo > 0n ? { minModRevision: readUpTo + 1n } : {} }
  ]
}

/** @param records those that are known: the reply has only what has changed since */
function memoryFrom (
  { reads: [slot = [], newcomer = [], line = [], unreachable = [], pause = [], replicas = [], joins = []] }: TxnReply,
  members: readonly Member[],
  records: Memory['records'],
  decode: Decoder
): Memory {
  // The join lock and the pause are in effect while their keys exist, even if their values are malformed.
  const [lockValue = UNREADABLE_SLOT] = decode(slot, ({ value }) => parseLockValue(value))
  const [pauseValue = UNREADABLE_PAUSE] = decode(pause, ({ value }) => parsePause(value))
  return {
    lock: slot[0] && { value: lockValue, createRevision: slot[0].createRevision },
    pendingOwner: decode(newcomer, ({ value }) => parseJoiner(value))[0],
    queue: decode(line, decodeQueueEntry).sort((a, b) => a.createRevision < b.createRevision ? -1 : 1),
    unreachable: decode(unreachable, parseUnreachable),
    pause: pause[0] && pauseValue,
    replicas: decode(replicas, ({ value }) => parseReplica(value)),
    records: mergeRecords(records, decode(sortByModRevision(joins), decodeRecord), members)
  }
}

const UNREADABLE_PAUSE: Pause = { user: 'an unknown client', reason: 'no reason given', since: '' }
const UNREADABLE_SLOT: LockValue = { node: 'an unknown joiner', peerAddress: '', replica: '?', since: '' }

interface Findings extends Pick<ClusterView, 'readAtMs' | 'stale' | 'members'> {
  readonly list: MemberList
  readonly memory: Memory
  /** etcd answers nothing else for it. */
  readonly isCorrupt?: boolean
}

function viewOf ({ readAtMs: takenAtMs, stale, list, members, memory, isCorrupt = false }: Findings): ClusterView {
  const errors = members.flatMap(({ status }) => status?.errors ?? [])
  const isRaised = (alarm: Alarm): boolean => errors.some(error => error.includes(`alarm:${alarm}`))
  // A learner goes on naming a leader that is gone.
  const leaders = members.flatMap(({ status, isLearner }) => isLearner ? [] : status?.leader ?? [])
  return {
    readAtMs: takenAtMs,
    stale,
    clusterId: list.clusterId,
    members,
    // Itself says so, or else somebody.
    leader: members.find(({ id, status }) => status?.leader === id)?.id ?? leaders[0],
    alarms: (['NOSPACE', 'CORRUPT'] as const).filter(alarm => isRaised(alarm) || (isCorrupt && alarm === 'CORRUPT')),
    ...memory
  }
}
