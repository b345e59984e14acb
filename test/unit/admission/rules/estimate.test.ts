import t from 'tap'
import {
  estimateWaitSeconds, medianJoinMs, remainingStabilizationMs, retryAfterSeconds
} from '../../../../src/admission/rules/estimate.ts'
import type { ClusterView, QueueEntry } from '../../../../src/admission/rules/types.ts'
import { fakePeerUrl, learner, lockHeldFor, records, view, voter } from '../../../support/views.ts'

function queue (...nodes: string[]): QueueEntry[] {
  return nodes.map((node, index) => ({
    key: `queue/${node}`,
    node,
    peerAddress: fakePeerUrl(node),
    replica: 'r1',
    since: '',
    createRevision: BigInt(index + 10),
    leaseId: '1'
  }))
}

const stableVoters = [voter('m1'), voter('m2'), voter('m3')]
const tenSecondJoins = completedJoins(10_000)

/** Builds join records with the given durations, oldest first. */
function completedJoins (...durationsMs: number[]): ClusterView['records'] {
  return records(Object.fromEntries(durationsMs.map((durationMs, index) => [`n${index}`, { durationMs }])))
}

t.test('the median join time covers the last nine joins and defaults to 6 s', async t => {
  t.equal(medianJoinMs(view(stableVoters)), 6_000)
  t.equal(medianJoinMs(view(stableVoters, { records: completedJoins(1_000, 2_000, 3_000) })), 2_000)
  const [old, recent] = [Array.from({ length: 20 }, () => 60_000), Array.from({ length: 9 }, () => 3_000)]
  t.equal(medianJoinMs(view(stableVoters, { records: completedJoins(...old, ...recent) })), 3_000)
})

t.test('stabilization lasts until all voters have been ready for 5 s, unless there is only one', async t => {
  t.equal(remainingStabilizationMs(view([voter('m1', { readyForMs: 0 })])), 0)
  t.equal(remainingStabilizationMs(view([voter('m1'), voter('m2', { readyForMs: 1_500 })])), 3_500)
  t.equal(remainingStabilizationMs(view(stableVoters)), 0)
})

t.test('the estimate is one median join per queue position, plus the rest of the current join', async t => {
  const idle = view(stableVoters, { records: tenSecondJoins })
  t.equal(estimateWaitSeconds(idle, 0), 1, 'first in the queue')
  t.equal(estimateWaitSeconds({ ...idle, queue: queue('a', 'b') }, 1), 10, 'second in the queue')
  const joining = (observedForMs: number): ClusterView =>
    ({ ...idle, members: [...stableVoters, learner('x', { observedForMs })] })
  t.equal(estimateWaitSeconds(joining(4_000), 0), 6, 'current join started 4 s ago')
  t.equal(estimateWaitSeconds(joining(10_000), 0), 1, 'current join is due')
  t.equal(estimateWaitSeconds(joining(40_000), 0), 30, 'current join is 30 s overdue')
  t.equal(estimateWaitSeconds({ ...idle, lock: lockHeldFor('x') }, 0), 10, 'lock just acquired')
  t.equal(estimateWaitSeconds({ ...idle, queue: queue('a', 'b', 'c') }, undefined), 30, 'not queued yet')
})

t.test('the estimate covers stabilization and is clamped to between 1 s and 60 s', async t => {
  t.equal(estimateWaitSeconds(view([voter('m1'), voter('m2', { readyForMs: 1_000 })]), 0), 4)
  t.equal(estimateWaitSeconds(view(stableVoters), 0), 1)
  t.equal(estimateWaitSeconds(view(stableVoters, { records: tenSecondJoins }), 40), 60)
})

t.test('Retry-After is estimated or fixed, depending on the reason', async t => {
  const cluster = view(stableVoters, { records: tenSecondJoins })
  t.equal(retryAfterSeconds('JoinInProgress', cluster, 1), estimateWaitSeconds(cluster, 1))
  t.equal(retryAfterSeconds('Paused', cluster, 0), 30)
  t.equal(retryAfterSeconds('NoQuorum', cluster, 0), 5)
  t.equal(retryAfterSeconds('JoinInProgress', undefined, 0), 5, 'no view available')
})
