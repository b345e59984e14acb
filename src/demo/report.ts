/** Both halves of the demo side by side. */
import type { JoinerOutcome, ScenarioResult } from './scenario.ts'
import { formatWrappedTable } from './table.ts'

export function formatComparison (without: ScenarioResult, withLockkeeper: ScenarioResult): string {
  const both = (label: string, tell: (outcome: ScenarioResult) => string): string[] =>
    [label, tell(without), tell(withLockkeeper)]
  return formatWrappedTable([
    ['', 'WITHOUT LOCKKEEPER', 'WITH LOCKKEEPER'],
    both('clusters at the end', ({ clusters }) => String(clusters)),
    both('voters in the first one', ({ voters }) => String(voters)),
    both('reads and writes failed', ({ failures, requests: tries }) => `${failures} of ${tries}`),
    both('longest outage', ({ longestOutageMs }) => seconds(longestOutageMs)),
    ...without.joiners.map(({ name }, at) => both(name, outcome => wordsFor(outcome.joiners[at], outcome.clusterId)))
  ])
}

export function seconds (ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`
}

function wordsFor (joiner: JoinerOutcome | undefined, firstCluster: string): string {
  if (joiner === undefined) return ''
  const { clusterId, voterAfterMs, lastMessage: said } = joiner
  if (voterAfterMs === null) return said ?? 'no voter yet'
  if (clusterId === firstCluster) return `voter after ${seconds(voterAfterMs)}`
  return `${said ?? 'said nothing'}; began a cluster of its own`
}
