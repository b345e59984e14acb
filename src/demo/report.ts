/** Both halves of the demo side by side. */
import type { JoinerOutcome, HalfOutcome } from './scenario.ts'
import { table } from './table.ts'

export function report (without: HalfOutcome, withLockkeeper: HalfOutcome): string {
  const both = (label: string, tell: (outcome: HalfOutcome) => string): string[] =>
    [label, tell(without), tell(withLockkeeper)]
  return table([
    ['', 'WITHOUT LOCKKEEPER', 'WITH LOCKKEEPER'],
    both('clusters at the end', ({ clusters }) => String(clusters)),
    both('voters in the first one', ({ voters }) => String(voters)),
    both('reads and writes failed', ({ failures, tries }) => `${failures} of ${tries}`),
    both('longest outage', ({ longestOutageMs }) => seconds(longestOutageMs)),
    ...without.joiners.map(({ name }, at) => both(name, outcome => wordsFor(outcome.joiners[at], outcome.clusterId)))
  ])
}

export function seconds (ms: number): string {
  return `${(ms / 1_000).toFixed(1)} s`
}

function wordsFor (joiner: JoinerOutcome | undefined, firstCluster: string): string {
  if (joiner === undefined) return ''
  const { clusterId, voterAfterMs, said } = joiner
  if (voterAfterMs === null) return said ?? 'no voter yet'
  if (clusterId === firstCluster) return `voter after ${seconds(voterAfterMs)}`
  return `${said ?? 'said nothing'}; began a cluster of its own`
}
