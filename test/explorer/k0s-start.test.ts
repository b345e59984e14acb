import t from 'tap'
import { decideK0sStart } from '../../src/k0s/start-rules.ts'
import type { K0sStartFacts } from '../../src/k0s/start-rules.ts'
import { exploreStarts, FIRST_STARTS, JOINS, KEEPS_DATA, MEMBER_STARTS, ONE_CLUSTER } from './k0s-start.ts'
import type { Decide } from './k0s-start.ts'

for (const version of ['1.28', '1.36'] as const) {
  t.test(`the start guard keeps its promises on k0s ${version}`, async t => {
    const { stateCount, broken } = exploreStarts(version, decideK0sStart)
    t.comment(`${stateCount} states`)
    t.same(Object.fromEntries(broken), {})
  })
}

/** Returns rules that mistake some facts for others. */
function mistake (applies: (facts: K0sStartFacts) => boolean, change: Partial<K0sStartFacts>): Decide {
  return facts => decideK0sStart(applies(facts) ? { ...facts, ...change } : facts)
}

t.test('the explorer finds the faults of simpler rules', async t => {
  const none = { kind: 'none' } as const
  const faults: Array<[string, Decide]> = [
    [ONE_CLUSTER, mistake(() => true, { hasPast: false })],
    [ONE_CLUSTER, mistake(({ token }) => token.kind === 'unusable', { token: none })],
    [ONE_CLUSTER, mistake(({ token }) => token.kind === 'ignored', { token: { kind: 'usable', server: '' } })],
    [FIRST_STARTS, mistake(() => true, { hasPast: true })],
    [KEEPS_DATA, mistake(({ data }) => data.kind === 'database-only', { data: none })],
    [JOINS, mistake(({ token }) => token.kind === 'usable', { data: { kind: 'member' } })],
    [JOINS, mistake(({ data }) => data.kind === 'evicted', { data: { kind: 'member' } })],
    [MEMBER_STARTS, mistake(({ token }) => token.kind === 'unusable', { data: none })]
  ]
  for (const [promise, decide] of faults) t.ok(exploreStarts('1.28', decide).broken.has(promise), promise)
})
