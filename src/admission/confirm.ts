/** Reads a view for a command, which must not conclude anything from one missed deadline. */
import { systemClock } from '../lib/clock.ts'
import type { MemberId } from '../lib/etcd.ts'
import { STALL_TIMEOUT_MS } from './rules/observe.ts'
import { assessQuorum, CONNECT_GRACE_MS, ignoreMaintenance, listDisconnected, missingVoters } from './rules/quorum.ts'
import type { ClusterView } from './rules/types.ts'
import type { ViewCache } from './view.ts'

/** Allows 2.8 s for a probe. A read gets 8 s, which outlasts etcd's own request timeout of 7 s. */
export const LONG_TIMEOUT_FACTOR = 4
const PROGRESS_POLL_MS = 200

type Views = Pick<ViewCache, 'refresh'>

/**
 * Returns a fresh view of the cluster, or undefined if etcd is unavailable. After a timeout, it reads again with longer
 * timeouts, and once more if the cluster is merely slow, or a member may have stopped during that read.
 * @param onRetry is called before the first read with longer timeouts
 */
export async function readConfirmedView (views: Views, onRetry?: () => void): Promise<ClusterView | undefined> {
  const first = await views.refresh()
  if (first !== undefined && !hasTimeout(first)) return confirmProgress(views, first)
  onRetry?.()
  const second = await views.refresh(LONG_TIMEOUT_FACTOR)
  const isInconclusive = second !== undefined && (mayBeOverloaded(second) || mayHaveStopped(first, second))
  const last = isInconclusive ? await views.refresh(LONG_TIMEOUT_FACTOR) ?? second : second
  return last && confirmProgress(views, last)
}

/**
 * Reads again until each voter that is behind in `first` has either applied an entry, or is known to be stalled.
 * One view cannot tell the two apart. Nor can it tell a broken link from that of a member that has just started.
 */
export async function confirmProgress (
  views: Views, first: ClusterView, clock = systemClock
): Promise<ClusterView> {
  const deadlineMs = clock.now() + 2 * STALL_TIMEOUT_MS
  let view = first
  let undecidedIds = listUndecided(first)
  while (undecidedIds.length > 0 && clock.now() < deadlineMs) {
    await clock.sleep(PROGRESS_POLL_MS)
    const next = await views.refresh(LONG_TIMEOUT_FACTOR)
    if (next === undefined) break
    view = next
    undecidedIds = listUndecided(view).filter(id => undecidedIds.includes(id))
  }
  return view
}

function listUndecided ({ members }: ClusterView): MemberId[] {
  const behind = members.filter(({ ready, behindForMs }) => ready && behindForMs !== undefined)
  const connecting = listDisconnected(members.filter(({ ready }) => ready))
    .filter(({ readyForMs }) => readyForMs < CONNECT_GRACE_MS)
  return [...behind, ...connecting].map(({ id }) => id)
}

/** Reports whether a probe or the read may have timed out, so that longer timeouts could change the view. */
function hasTimeout (view: ClusterView): boolean {
  const missing = missingVoters(ignoreMaintenance(view))
  const hasSilentVoter = missing.some(({ health }) => health !== 'down' && health !== 'stalled')
  const hasSlowMember = view.members.some(({ health }) => health === 'slow')
  const isReadUnexplained = view.stale && (missing.length === 0 || assessQuorum(view) !== 'lost')
  return hasSilentVoter || hasSlowMember || isReadUnexplained
}

function mayBeOverloaded (view: ClusterView): boolean {
  return assessQuorum(view) === 'unknown' || missingVoters(view).some(({ health }) => health === 'slow')
}

/** A voter that stops during a probe may respond only to clients, as if its peer URL were wrong. */
function mayHaveStopped (earlier: ClusterView | undefined, later: ClusterView): boolean {
  const knownIds = earlier === undefined ? [] : listClientOnlyIds(earlier)
  return listClientOnlyIds(later).some(id => !knownIds.includes(id))
}

function listClientOnlyIds (view: ClusterView): MemberId[] {
  return missingVoters(view)
    .filter(({ health, status }) => health === 'unreachable' && status !== undefined)
    .map(({ id }) => id)
}
