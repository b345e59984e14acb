import type { JoinerOutcome, ScenarioResult } from './scenario.ts'
import { formatWrappedTable } from './table.ts'

/** Formats the results of the two scenarios side by side. */
export function formatComparison (withoutLockkeeper: ScenarioResult, withLockkeeper: ScenarioResult): string {
  const row = (label: string, formatCell: (result: ScenarioResult) => string): string[] =>
    [label, formatCell(withoutLockkeeper), formatCell(withLockkeeper)]
  return formatWrappedTable([
    ['', 'WITHOUT LOCKKEEPER', 'WITH LOCKKEEPER'],
    row('resulting clusters', ({ clusters }) => String(clusters)),
    row('voters in m1\'s cluster', ({ voters }) => String(voters)),
    row('failed reads and writes', ({ failures, requests }) => `${failures} of ${requests}`),
    row('longest outage', ({ longestOutageMs }) => formatSeconds(longestOutageMs)),
    ...withoutLockkeeper.joiners.map(({ name }, index) =>
      row(name, ({ joiners, clusterId }) => formatOutcome(joiners[index], clusterId)))
  ])
}

/** Formats milliseconds as seconds with one decimal, such as `5.2 s`. */
export function formatSeconds (ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`
}

function formatOutcome (joiner: JoinerOutcome | undefined, originalClusterId: string): string {
  if (joiner === undefined) return ''
  const { clusterId, voterAfterMs, lastMessage } = joiner
  if (voterAfterMs === null) return lastMessage ?? 'not a voter yet'
  if (clusterId === originalClusterId) return `voter after ${formatSeconds(voterAfterMs)}`
  return `${lastMessage ?? 'no error reported'}; bootstrapped a separate cluster`
}
