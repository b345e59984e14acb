/** Explores the production rules. See "The recovery explorer" in docs/testing.md. */
import t from 'tap'
import { IS_FULL_EXPLORATION } from '../exploration.ts'
import { explore, formatHistory } from './explore.ts'
import { HOST_SCOPES, POD_SCOPES, ROTATION_SCOPES } from './scopes.ts'

/** If a decision is never reached, the promises say nothing about it. */
const EXPECTED_DECISIONS = {
  decideFence: ['run', 'undecided', 'report', 'stop'],
  judgeStop: ['stopped', 'declared-lost', 'silent', 'unreached'],
  supersedeEarlierRestore: ['supersede'],
  decideRestore: ['proceed', 'ClusterHasQuorum', 'MembersSilent', 'AlreadyRestored', 'CannotFence'],
  decideCopy: ['replace', 'other-release', 'unrelated'],
  canTakeClaim: ['true', 'false'],
  decideStart: ['proceed', 'refuse'],
  chooseCas: ['none', 'rotated'],
  decideFinish: ['finish', 'wait', 'yield'],
  decideClaimFence: ['keep', 'stop', 'lift'],
  decideRunningPod: ['continue', 'stop', 'write', 'report'],
  decidePodStart: [
    'start', 'join', 'replace', 'bootstrap', 'discard', 'write', 'KubernetesUnavailable', 'RestoreIncomplete',
    'ClusterSuperseded', 'WaitingForCluster', 'PreviousClusterFound', 'WaitingForPods', 'WaitingForFounder',
    'set-aside', 'VolumeOfAnotherPod', 'ForeignDataFound', 'OtherVolumeNotEmpty', 'ImportOutdated'
  ]
}

const reached = new Set<string>()
const scopes = [...HOST_SCOPES, ...ROTATION_SCOPES, ...POD_SCOPES]
  .filter(({ isLarge }) => IS_FULL_EXPLORATION || !isLarge)

for (const scope of scopes) {
  t.test(`${scope.start.platform}: ${scope.name}`, async t => {
    const { stateCount, broken, decisions, events } = explore(scope)
    t.comment(`${stateCount} states`)
    for (const [promise, history] of broken) t.fail(promise, { history: formatHistory(history) })
    const unused = Object.keys(scope.budget).filter(kind => kind !== 'race' && !events.has(kind))
    t.same(unused, [], 'every event in the budget happens')
    for (const decision of decisions) reached.add(decision)
  })
}

t.test('the scopes reach the key decisions', async t => {
  for (const [rule, kinds] of Object.entries(EXPECTED_DECISIONS)) {
    t.same(kinds.filter(kind => !reached.has(`${rule}: ${kind}`)), [], rule)
  }
})
