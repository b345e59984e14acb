/** Reads a view for a command, which must not conclude anything from one missed deadline. */
import { assessQuorum, missingVoters } from './rules/quorum.ts'
import type { ClusterView } from './rules/types.ts'
import type { ViewCache } from './view.ts'

/** Allows 2.8 s for a probe. A read gets 8 s, which outlasts etcd's own request timeout of 7 s. */
export const LONG_TIMEOUT_FACTOR = 4

/**
 * Returns a fresh view of the cluster, or undefined if etcd is unavailable. After a timeout, it reads again with longer
 * timeouts, and once more if the cluster is merely slow.
 * @param onRetry is called before the first read with longer timeouts
 */
export async function readConfirmedView (
  views: Pick<ViewCache, 'refresh'>, onRetry?: () => void
): Promise<ClusterView | undefined> {
  const first = await views.refresh()
  if (first !== undefined && !hasTimeout(first)) return first
  onRetry?.()
  const second = await views.refresh(LONG_TIMEOUT_FACTOR)
  const isStillSlow = second !== undefined && mayBeOverloaded(second)
  return isStillSlow ? await views.refresh(LONG_TIMEOUT_FACTOR) ?? second : second
}

/** Reports whether the view rests on something other than responses and refused connections. */
function hasTimeout (view: ClusterView): boolean {
  const missing = missingVoters(view)
  const hasSilentVoter = missing.some(({ health }) => health !== 'down')
  const hasSlowMember = view.members.some(({ health }) => health === 'slow')
  const isReadUnexplained = view.stale && (missing.length === 0 || assessQuorum(view) !== 'lost')
  return hasSilentVoter || hasSlowMember || isReadUnexplained
}

function mayBeOverloaded (view: ClusterView): boolean {
  return assessQuorum(view) === 'unknown' || missingVoters(view).some(({ health }) => health === 'slow')
}
