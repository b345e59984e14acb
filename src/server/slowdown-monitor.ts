/** Keeps the history that shows why a cluster is slow, which a command that has just started does not have. */
import type { AdmissionService } from '../admission/start.ts'
import { MAX_SLOWDOWNS } from '../admission/state/codec.ts'
import { diagnoseSlowdown } from '../api/status/slowdown-findings.ts'
import { detectSlowdowns, HISTORY_MS, slowdownSubject } from '../api/status/slowdowns.ts'
import type { Sample } from '../api/status/slowdowns.ts'
import type { Logger } from '../lib/logger.ts'

/** Also limits the writes to etcd, which happen only while something is slow. */
const MIN_SAMPLE_INTERVAL_MS = 5_000

/** Samples the views, logs each new slowdown, and publishes the current ones for `status`, `doctor` and the page. */
export function monitorSlowdowns (
  { views, publishReport }: Pick<AdmissionService, 'views' | 'publishReport'>, logger: Logger
): void {
  let samples: Sample[] = []
  let loggedSubjects = new Set<string>()
  views.onRefresh(() => {
    const view = views.latest()
    if (view === undefined || view.readAtMs - (samples.at(-1)?.atMs ?? -Infinity) < MIN_SAMPLE_INTERVAL_MS) return
    const members = new Map(view.members.map(({ id, counters, roundTripMs }) => [id, { counters, roundTripMs }]))
    samples = [...samples.filter(({ atMs }) => view.readAtMs - atMs <= HISTORY_MS), { atMs: view.readAtMs, members }]
    const slowdowns = detectSlowdowns(samples, view.electionTimeoutMs).slice(0, MAX_SLOWDOWNS)

    for (const slowdown of slowdowns.filter(each => !loggedSubjects.has(slowdownSubject(each)))) {
      const { code, message: detail, remediation } = diagnoseSlowdown(view, slowdown)
      logger.warn({ event: 'etcd-slow', reason: code, detail, remediation }, 'etcd is slow')
    }
    loggedSubjects = new Set(slowdowns.map(slowdownSubject))
    void publishReport({ slowdowns: slowdowns.length === 0 ? undefined : slowdowns })
  })
}
