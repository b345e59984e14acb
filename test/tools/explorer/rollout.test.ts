import t from 'tap'
import { IS_FULL_EXPLORATION } from '../exploration.ts'
import { formatHistory } from './explore.ts'
import {
  COMPLETES, exploreRollouts, KEEPS_QUORUM, PRODUCTION_RULES, SPARES_WORKING_PODS, STOPS_NO_MEMBER
} from './rollout.ts'
import type { RolloutRules, RolloutScope } from './rollout.ts'

const THREE_PODS: RolloutScope = { replicas: [3], upgrades: 2, outages: 1 }
const SCOPES: Record<string, RolloutScope> = {
  'three pods': THREE_PODS,
  'three pods, scaled down with the upgrade': { replicas: [3, 2, 1], upgrades: 2, outages: 0 }
}
const LARGE_SCOPES: Record<string, RolloutScope> = {
  'three pods, scaled down while one is away': { replicas: [3, 2, 1], upgrades: 1, outages: 1 },
  'five pods, scaled down with the upgrade': { replicas: [5, 3], upgrades: 1, outages: 1 }
}

for (const [name, scope] of Object.entries(IS_FULL_EXPLORATION ? { ...SCOPES, ...LARGE_SCOPES } : SCOPES)) {
  t.test(`rollouts keep their promises: ${name}`, async t => {
    const { stateCount, broken } = exploreRollouts(scope)
    t.comment(`${stateCount} states`)
    t.same([...broken].map(([promise, history]) => `${promise}\n${formatHistory(history)}`), [])
  })
}

t.test('the explorer finds the faults of simpler rules', async t => {
  const faults: Array<[string, Partial<RolloutRules>]> = [
    [KEEPS_QUORUM, { decideStop: () => ({ kind: 'stop', cause: 'spared' }) }],
    [KEEPS_QUORUM, { decideStop: facts => PRODUCTION_RULES.decideStop({ ...facts, wasDelayed: false }) }],
    [COMPLETES, { selectPodsToReplace: () => [] }],
    [SPARES_WORKING_PODS, {
      selectPodsToReplace (facts) {
        const pods = facts.pods.map(pod => ({ ...pod, isReady: pod.isRunning }))
        return PRODUCTION_RULES.selectPodsToReplace({ ...facts, pods })
      }
    }],
    [SPARES_WORKING_PODS, {
      selectPodsToReplace (facts) {
        const pods = facts.pods.map(pod => ({ ...pod, hasRun: pod.isRunning }))
        return PRODUCTION_RULES.selectPodsToReplace({ ...facts, pods })
      }
    }],
    [STOPS_NO_MEMBER, { selectPodsToReplace: ({ pods }) => pods.filter(({ revision }) => revision === 'old') }]
  ]
  for (const [promise, rules] of faults) {
    const { broken } = exploreRollouts(THREE_PODS, { ...PRODUCTION_RULES, ...rules }, promise)
    t.ok(broken.has(promise), promise)
  }
})
