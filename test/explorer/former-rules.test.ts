/** The explorer must find each fault that attacks found in the rules at commit 3def92b. */
import t from 'tap'
import { explore, formatHistory } from './explore.ts'
import type { Scope } from './explore.ts'
import { FORMER_RULES } from './former-rules.ts'
import {
  A_CLUSTER_SERVES, LAST_COPY_STAYS, NOT_KEPT_DOWN, NOTHING_UNSIGNED_STOPS, ONE_SERVICE, ONLY_COMMANDS_STOP,
  RESTORE_NEEDS_EVIDENCE
} from './promises.ts'
import type { Guarantee } from './promises.ts'
import { HOSTS, PODS } from './scopes.ts'
import { listQuorumIds } from './world.ts'

type Fault = Omit<Scope, 'promises'> & { readonly breaks: Guarantee }

const SPLIT_BRAIN = [
  'a partition cuts off spare', '`restore --assume-lost` on spare creates B from a backup of A', 'a minute passes'
]

const A_IS_KEPT: Guarantee = {
  text: 'B never serves instead of A, which the operator chose last',
  holdsWhenSettled: ({ nodes }) => listQuorumIds(nodes).join() !== 'B'
}

const FAULTS: readonly Fault[] = [{
  name: 'a restore proceeds while two pods that are cut off keep quorum',
  start: PODS,
  groups: [['pod-1', 'pod-2']],
  budget: { partition: 1, apiOutage: 1, restore: 1 },
  breaks: RESTORE_NEEDS_EVIDENCE
}, {
  name: 'an abandoned forced restore stops production',
  start: HOSTS,
  prelude: [
    'a partition cuts off spare', '`restore --force` on spare creates B from a backup of A', 'spare loses power',
    'the partition heals'
  ],
  budget: {},
  breaks: ONLY_COMMANDS_STOP
}, {
  name: 'an abandoned restore stops production after the next power cut',
  start: HOSTS,
  prelude: [...SPLIT_BRAIN, 'spare loses power', 'the partition heals'],
  budget: { powerCut: 1 },
  breaks: NOT_KEPT_DOWN
}, {
  name: 'the earlier of two fence commands wins',
  start: HOSTS,
  prelude: [
    ...SPLIT_BRAIN, '`fence A` on spare tries host-0, host-1, host-2, and fails',
    '`fence B` on host-0 tries spare, and fails'
  ],
  budget: {},
  breaks: A_IS_KEPT
}, {
  name: 'two fence commands stop both clusters',
  start: HOSTS,
  prelude: SPLIT_BRAIN,
  budget: { fence: 2 },
  breaks: A_CLUSTER_SERVES
}, {
  name: 'pods that a forced restore cannot reach keep serving',
  start: PODS,
  restoreModes: ['restore --force'],
  budget: { partition: 1, restore: 1 },
  breaks: ONE_SERVICE
}, {
  name: 'a stale claim stops a pod that restarts',
  start: PODS,
  budget: { resetClaim: 1, restart: 1 },
  breaks: NOTHING_UNSIGNED_STOPS
}, {
  name: 'pods with rolled-back volumes set their data aside for a cluster that is gone',
  start: PODS,
  prelude: ['every disk is snapshotted', '`restore --force` on pod-0 creates B from a backup of A'],
  budget: { rollBack: 1 },
  breaks: LAST_COPY_STAYS
}]

for (const { breaks, ...fault } of FAULTS) {
  t.test(fault.name, async t => {
    const scope = { ...fault, promises: [breaks] }
    const history = explore(scope, FORMER_RULES, breaks).broken.get(breaks.text)
    t.ok(history, `the former rules break the promise that ${breaks.text}`)
    t.comment(formatHistory(history ?? []))
    t.same([...explore(scope).broken], [], 'the production rules keep it')
  })
}
