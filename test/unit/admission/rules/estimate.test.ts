import t from 'tap'
import {
  estimateWaitSeconds, medianJoinMs, retryAfterSeconds, remainingStabilizationMs
} from '../../../../src/admission/rules/estimate.ts'
import type { ClusterView, QueueEntry } from '../../../../src/admission/rules/types.ts'
import { learner, fakePeerUrl, records, lockHeldFor, view, voter } from '../../../support/views.ts'

function line (...nodes: string[]): QueueEntry[] {
  return nodes.map((node, at) => ({
    key: `line/${node}`,
    node,
    peerAddress: fakePeerUrl(node),
    replica: 'r1',
    since: '',
    createRevision: BigInt(at + 10),
    leaseId: '1'
  }))
}

const settled = [voter('m1'), voter('m2'), voter('m3')]
const tenSeconds = took(10_000)

/** Joins that took so long, the oldest first. Milliseconds. */
function took (...times: number[]): ClusterView['records'] {
  return records(Object.fromEntries(times.map((tookMs, at) => [`n${at}`, { durationMs: tookMs }])))
}

t.test('the median is that of the newest nine joins, and 6 s where none has been measured', async t => {
  t.equal(medianJoinMs(view(settled)), 6_000)
  t.equal(medianJoinMs(view(settled, { records: took(1_000, 2_000, 3_000) })), 2_000)
  const [old, recent] = [Array.from({ length: 20 }, () => 60_000), Array.from({ length: 9 }, () => 3_000)]
  t.equal(medianJoinMs(view(settled, { records: took(...old, ...recent) })), 3_000)
})

t.test('settling: 5 s from when the youngest connection between voters began, none for one voter', async t => {
  t.equal(remainingStabilizationMs(view([voter('m1', { readyForMs: 0 })])), 0)
  t.equal(remainingStabilizationMs(view([voter('m1'), voter('m2', { readyForMs: 1_500 })])), 3_500)
  t.equal(remainingStabilizationMs(view(settled)), 0)
})

t.test('its turn comes after the place in the line times the median, less what the running join has used', async t => {
  const idle = view(settled, { records: tenSeconds })
  t.equal(estimateWaitSeconds(idle, 0), 1, 'the next one, with nobody joining')
  t.equal(estimateWaitSeconds({ ...idle, queue: line('a', 'b') }, 1), 10, 'one before it')
  const joining = (seenForMs: number): ClusterView => ({ ...idle, members: [...settled, learner('x', { observedForMs: seenForMs })] })
  t.equal(estimateWaitSeconds(joining(4_000), 0), 6, 'a join that has run for 4 s')
  t.equal(estimateWaitSeconds(joining(10_000), 0), 1, 'a join that is due')
  t.equal(estimateWaitSeconds(joining(40_000), 0), 30, 'one that is overdue by 30 s')
  t.equal(estimateWaitSeconds({ ...idle, lock: lockHeldFor('x') }, 0), 10, 'a slot that was taken this moment')
  t.equal(estimateWaitSeconds({ ...idle, queue: line('a', 'b', 'c') }, undefined), 30, 'one without a place comes last')
})

t.test('it is at least what settling still needs, 1 s at least, and 60 s at most', async t => {
  t.equal(estimateWaitSeconds(view([voter('m1'), voter('m2', { readyForMs: 1_000 })]), 0), 4)
  t.equal(estimateWaitSeconds(view(settled), 0), 1)
  t.equal(estimateWaitSeconds(view(settled, { records: tenSeconds }), 40), 60)
})

t.test('Retry-After goes by the reason: a pause is not over in a second', async t => {
  const seen = view(settled, { records: tenSeconds })
  t.equal(retryAfterSeconds('JoinInProgress', seen, 1), estimateWaitSeconds(seen, 1))
  t.equal(retryAfterSeconds('Paused', seen, 0), 30)
  t.equal(retryAfterSeconds('NoQuorum', seen, 0), 5)
  t.equal(retryAfterSeconds('JoinInProgress', undefined, 0), 5, 'where nothing is known')
})
