import t from 'tap'
import type { K0sInstallFacts } from '../../../src/platforms/k0s/install-rules.ts'
import type { K0sStartFacts } from '../../../src/platforms/k0s/rules.ts'
import {
  exploreStarts, FIRST_STARTS, INSTALLS, JOINS, KEEPS_CA, KEEPS_DATA, KEEPS_MEMBER, MEMBER_STARTS, ONE_CLUSTER, RULES,
  STARTS_OVER, SURVIVES_K0SCTL
} from './k0s-start.ts'
import type { K0sVersion, Rules } from './k0s-start.ts'

for (const version of ['v1.28.14', 'v1.36.3'] as const) {
  t.test(`the start guard keeps its promises on k0s ${version}`, async t => {
    const { stateCount, broken } = exploreStarts(version, RULES)
    t.comment(`${stateCount} states`)
    t.same(Object.fromEntries(broken), {})
  })
}

/** Returns rules that mistake some facts for others. */
function mistake (applies: (facts: K0sStartFacts) => boolean, change: Partial<K0sStartFacts>): Partial<Rules> {
  return { decideK0sStart: facts => RULES.decideK0sStart(applies(facts) ? { ...facts, ...change } : facts) }
}

/** Returns rules whose installer assumes some facts. */
function assume (change: Partial<K0sInstallFacts>): Partial<Rules> {
  return { decideK0sInstall: facts => RULES.decideK0sInstall({ ...facts, ...change }) }
}

t.test('the explorer finds the faults of simpler rules', async t => {
  const none = { kind: 'none' } as const
  const usable = { kind: 'usable', source: '', server: '', ca: '', hash: '' } as const
  const install = { kind: 'install' } as const
  const newHost = { record: { role: 'none' } } as const
  const faults: Array<[promise: string, Partial<Rules>, K0sVersion?]> = [
    [ONE_CLUSTER, mistake(() => true, { record: { role: 'none' } })],
    [ONE_CLUSTER, mistake(({ token }) => token.kind === 'unusable', { token: none })],
    [ONE_CLUSTER, mistake(({ token }) => token.kind === 'ignored', { token: usable })],
    [FIRST_STARTS, mistake(() => true, { record: { role: 'joiner' } })],
    [KEEPS_DATA, mistake(({ data }) => data.kind === 'database-only', { data: none })],
    [KEEPS_MEMBER, mistake(({ record }) => record?.role === 'voter', { record: { role: 'joiner' } })],
    [KEEPS_MEMBER, { recordVoter: record => record ?? { role: 'none' } }],
    [KEEPS_CA, { takesCaAsProofOfJoin: () => true }, 'v1.36.3'],
    [JOINS, { takesCaAsProofOfJoin: () => false }],
    [JOINS, mistake(() => true, { installation: undefined })],
    [JOINS, mistake(({ token }) => token.kind === 'usable', { data: { kind: 'member' } })],
    [JOINS, mistake(({ data }) => data.kind === 'evicted', { data: { kind: 'member' } })],
    [MEMBER_STARTS, mistake(({ token }) => token.kind === 'unusable', { data: none })],
    [SURVIVES_K0SCTL, { decideK0sInstall: () => install }],
    [SURVIVES_K0SCTL, { decideK0sInstall: facts => facts.hasUnit ? RULES.decideK0sInstall(facts) : install }],
    [SURVIVES_K0SCTL, assume({ isOtherControllerServing: true })],
    [SURVIVES_K0SCTL, { recordStart: (start, facts) => RULES.recordStart(start, { ...facts, ...newHost }) }],
    [ONE_CLUSTER, assume({ hasAccount: false })],
    [ONE_CLUSTER, { recordVoter: (_record, setup, cluster) => RULES.recordVoter(undefined, setup, cluster) }],
    [STARTS_OVER, { recordVoter: (_record, setup) => RULES.recordVoter(undefined, setup) }],
    [ONE_CLUSTER, assume({ formerPeerPorts: ['closed'] })],
    [ONE_CLUSTER, assume({ urlsWithData: [] })],
    [STARTS_OVER, assume({ formerPeerPorts: ['unknown'] })],
    [INSTALLS, assume({ hasAccount: true })],
    [INSTALLS, assume({ isOtherControllerServing: false })]
  ]
  for (const [promise, faultyRules, version = 'v1.28.14'] of faults) {
    t.ok(exploreStarts(version, { ...RULES, ...faultyRules }, promise).broken.has(promise), promise)
  }
})
