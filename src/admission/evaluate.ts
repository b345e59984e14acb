/** A verdict on the cluster as it is now. */
import type { AdmissionContext } from './context.ts'
import type { ClusterView, MemberId, Wait } from './rules/types.ts'
import type { Verdict } from './rules/verdict.ts'

interface Judgement {
  readonly view: ClusterView
  readonly verdict: Verdict
}

/**
 * The verdict as things stand now. A final one rests on a new view: a process that was frozen (a paused VM, a slow
 * disk) wakes up with an old one.
 */
export async function verdictNow (
  { views }: AdmissionContext, judge: (view: ClusterView) => Verdict
): Promise<Judgement | undefined> {
  const latest = views.latest()
  if (latest === undefined) return undefined
  const verdict = judge(latest)
  if (verdict.kind !== 'refuse' && !isToBeNoted(verdict, latest)) return { view: latest, verdict }
  const view = await views.refresh()
  return view === undefined ? undefined : { view, verdict: judge(view) }
}

/** Is there a former membership to be removed, of which the attendant does not know yet? */
export function isToBeNoted (verdict: Verdict, view: ClusterView): verdict is Wait & { readonly evict: MemberId } {
  return verdict.kind === 'wait' && verdict.evict !== undefined && view.records.get(verdict.evict)?.dataLost !== true
}
