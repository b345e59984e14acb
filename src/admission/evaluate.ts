/** Evaluates join requests against the cached view, and confirms irreversible verdicts against a fresh one. */
import type { MemberId } from '../lib/etcd.ts'
import { isEvictionRequested } from './rules/types.ts'
import type { ClusterView, Wait } from './rules/types.ts'
import type { Verdict } from './rules/verdict.ts'
import type { ViewCache } from './view.ts'

interface Evaluation {
  readonly view: ClusterView
  readonly verdict: Verdict
}

/**
 * Returns a verdict and the view that it is based on, or undefined if etcd is unavailable.
 *
 * The cached view can be arbitrarily old if the process was suspended, for example in a paused VM or on a slow disk.
 * An outdated `wait` only costs a retry, and an outdated `admit` is checked again under the join lock. A refusal or an
 * eviction cannot be undone, so those verdicts are confirmed against a fresh view.
 */
export async function evaluateLatest (
  views: ViewCache, evaluate: (view: ClusterView) => Verdict
): Promise<Evaluation | undefined> {
  const cached = views.latest()
  if (cached === undefined) return undefined
  const verdict = evaluate(cached)
  if (verdict.kind !== 'refuse' && !triggersEviction(verdict, cached)) return { view: cached, verdict }
  const view = await views.refresh()
  return view === undefined ? undefined : { view, verdict: evaluate(view) }
}

/** Reports whether the verdict evicts the joiner's former member, and that eviction is not yet requested. */
export function triggersEviction (verdict: Verdict, view: ClusterView): verdict is Wait & { readonly evict: MemberId } {
  return verdict.kind === 'wait' && verdict.evict !== undefined && !isEvictionRequested(view.records.get(verdict.evict))
}
