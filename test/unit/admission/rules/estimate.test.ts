import t from 'tap'
import {
  estimateWaitSeconds, medianPhasesMs, remainingStabilizationMs
} from '../../../../src/admission/rules/estimate.ts'
import type { ClusterView, JoinRecord, ObservedMember } from '../../../../src/admission/rules/types.ts'
import {
  dead, fakeMemberId, learner, lockHeldFor, policy, records, unstarted, view, voter
} from '../../../support/views.ts'

const NOW_MS = Date.parse('2026-01-01T12:00:00Z')
const ago = (ms: number): string => new Date(NOW_MS - ms).toISOString()

/** Builds the record of a join that was admitted an hour ago, after waiting 5 s for etcd. */
function completedJoin (startMs: number, catchUpMs: number): Partial<JoinRecord> {
  const [addedAt, startedAt] = [ago(3_600_000), ago(3_600_000 - startMs)]
  return { addedAt, startedAt, promotedAt: ago(3_600_000 - startMs - catchUpMs), durationMs: 5_000 + startMs }
}

/** Builds the voters m1 to m`count`, as seen by a process that has only just begun to observe them. */
function newlySeenVoters (count: number, requiresAllVoters = false): ObservedMember[] {
  const observed = { version: '3', requiresAllVoters, readyForMs: 0, observedForMs: 0 }
  return Array.from({ length: count }, (_, index) => voter(`m${index + 1}`, observed))
}

/** Builds a cluster in which a join takes 2 s to start and 1 s to catch up. */
function cluster (members: readonly ObservedMember[], byName: Record<string, Partial<JoinRecord>> = {}): ClusterView {
  return view(members, { records: records({ former: completedJoin(2_000, 1_000), ...byName }) })
}

const estimate = (clusterView: ClusterView, position = 0): number | undefined =>
  estimateWaitSeconds(clusterView, policy, position, NOW_MS)
const estimates = (clusterView: ClusterView, count: number): Array<number | undefined> =>
  Array.from({ length: count }, (_, position) => estimate(clusterView, position))

t.test('the phase durations are medians over the last nine joins that one server completed', async t => {
  const medians = (...joins: Array<Partial<JoinRecord>>): object =>
    medianPhasesMs(view([], { records: records(Object.fromEntries(joins.map((join, index) => [`n${index}`, join]))) }))
  const defaults = { start: 1_000, catchUp: 200 }
  t.same(medians(), defaults)
  t.same(medians(completedJoin(30, 9), completedJoin(4, 7), completedJoin(100, 0)), { start: 30, catchUp: 7 })
  t.same(medians(completedJoin(0, 0)), { start: 0, catchUp: 0 })
  t.same(medians(completedJoin(1, 1), completedJoin(2, 2)), { start: 2, catchUp: 2 })
  const startsMs = [90, 90, 90, 1, 2, 3, 4, 5, 6, 7, 8, 9]
  t.match(medians(...startsMs.map(ms => completedJoin(ms, 0))), { start: 5 })
  t.same(medians({ addedAt: ago(9), startedAt: ago(5), promotedAt: ago(0) }), defaults, 'completed by another server')
  t.same(medians(completedJoin(-1, -1), { durationMs: 1 }), defaults, 'clock adjustment, or missing timestamps')
  const halfRecorded = { durationMs: 1, startedAt: ago(5) }
  t.same(medians(halfRecorded, halfRecorded, completedJoin(3, 4)), { start: 3, catchUp: 4 }, 'such joins are skipped')
})

t.test('stabilization ends 5 s after the last voter that etcd requires has connected', async t => {
  const remaining = (members: ObservedMember[], agesMs: Record<string, number>): number => {
    const joins = Object.entries(agesMs).map(([name, ageMs]) => [name, { startedAt: ago(ageMs) }] as const)
    return remainingStabilizationMs(cluster(members, Object.fromEntries(joins)), NOW_MS)
  }
  t.equal(remaining(newlySeenVoters(1), { m1: 0 }), 0, 'a single voter')
  t.equal(remaining(newlySeenVoters(2), { m2: 1_500 }), 3_500)
  t.equal(remaining(newlySeenVoters(2), { m2: 5_001 }), 0)
  t.equal(remaining(newlySeenVoters(3), {}), 0, 'voters without records')
  t.equal(remaining(newlySeenVoters(3), { m1: 1_000, m2: 4_000 }), 4_000, 'three of three')
  t.equal(remaining(newlySeenVoters(4), { m1: 1_000, m2: 4_000 }), 1_000, 'three of four')
  t.equal(remaining(newlySeenVoters(4, true), { m1: 1_000, m2: 4_000 }), 4_000, 'four of four on older versions')
  t.equal(remaining([...newlySeenVoters(3), dead(voter('x'))], { m1: 1_000 }), 4_000, 'a dead voter does not count')
  t.equal(remaining([...newlySeenVoters(2), dead(voter('x'))], { m1: 1_000 }), 0, 'too few voters are ready')
  t.equal(remaining([voter('m1'), voter('m2', { readyForMs: 2_000 })], { m2: -60_000 }), 3_000, 'a clock that is ahead')
})

t.test('a voter whose record only holds its secret counts as long connected', async t => {
  const rotated = cluster(newlySeenVoters(2), { m1: { origin: 'adopted', secretHash: 's' } })
  t.equal(remainingStabilizationMs(rotated, NOW_MS), 0)
})

t.test('the turns follow the pattern that was measured on etcd 3.5.16, 3.5.30 and 3.6.17', async t => {
  t.same(estimates(cluster(newlySeenVoters(1, true)), 6), [1, 7, 14, 21, 28, 35], 'every addition waits')
  t.same(estimates(cluster(newlySeenVoters(1)), 6), [1, 7, 14, 17, 21, 24], 'the fifth and seventh do not')
})

t.test('a join that takes longer than stabilization determines the turns', async t => {
  t.same(estimates(cluster(newlySeenVoters(1), { former: completedJoin(2_000, 60_000) }), 3), [1, 62, 124])
})

t.test('the estimate includes the rest of the current join, unless that join is overdue', async t => {
  // With four voters, etcd accepts the next member as soon as the learner is promoted.
  const starting = (ageMs: number, observedForMs = 0): ClusterView =>
    cluster([...newlySeenVoters(3), unstarted('x', { observedForMs })], { x: { addedAt: ago(ageMs) } })
  t.same([0, 1_000, 1_500, 1_501].map(ageMs => estimate(starting(ageMs))), [3, 2, 2, 1], 'rounded')
  t.same([12_000, 12_001].map(ageMs => estimate(starting(ageMs))), [1, undefined])
  t.equal(estimate(starting(0, 1_000)), 2, 'observed for longer than its record suggests')
  t.equal(estimate(starting(4_000), 1), 5, 'a late start delays stabilization')
  t.equal(estimate(cluster([...newlySeenVoters(3), unstarted('x')])), 2, 'the record is not written yet')

  const catchingUp = (voterCount: number, ageMs: number): ClusterView => cluster(
    [...newlySeenVoters(voterCount), learner('x', { readyForMs: 0 })],
    { former: completedJoin(2_000, 4_000), x: { startedAt: ago(ageMs) } }
  )
  t.same([1_000, 14_000, 14_001].map(ageMs => estimate(catchingUp(3, ageMs))), [3, 1, undefined])
  t.equal(estimate(catchingUp(2, 1_000)), 4, 'stabilization counts from the start, not from the promotion')
  const withoutRecord = cluster([voter('m1'), learner('x', { readyForMs: 2_000 })])
  t.equal(estimate({ ...withoutRecord, isK0s: true }), 3, 'a learner that k0s added')
  t.equal(estimate(withoutRecord), undefined, 'an external learner is never promoted')
})

t.test('the lock holder counts as one join, before and after its member is added', async t => {
  const lock = lockHeldFor('x')
  const idle = cluster(newlySeenVoters(2))
  t.equal(estimate({ ...idle, lock }), 7)
  t.equal(estimate({ ...idle, lock, members: [...idle.members, unstarted('x', { observedForMs: 0 })] }), 7)
  t.equal(estimate({ ...idle, lock: { ...lock, value: { ...lock.value, memberId: fakeMemberId('m2') } } }), 1)
})

t.test('the estimate does not reveal whether anything listens at an unstarted member\'s peer URL', async t => {
  const listening = unstarted('x', { alive: true, ready: true, readyForMs: 1_000 })
  t.equal(estimate(cluster([voter('m1'), listening])), estimate(cluster([voter('m1'), unstarted('x')])))
})

t.test('there is no estimate for a turn that will not come by itself', async t => {
  const idle = cluster(newlySeenVoters(5))
  t.same(estimates(idle, 3), [1, 3, undefined], 'the cluster will be full')
  t.same(estimates({ ...idle, lock: lockHeldFor('x') }, 2), [3, undefined], 'the lock holder takes one place')
  t.equal(estimate({ ...idle, pause: { user: 'me', reason: '', since: '' } }), undefined)
  t.equal(estimate(cluster([voter('m1'), dead(voter('m2')), learner('x')], { x: {} })), undefined, 'a voter is down')
  t.equal(estimate(cluster([...newlySeenVoters(2), unstarted('x', { isLearner: false })])), undefined, 'unstarted')
})

t.test('there is no estimate behind a voter that has not started', async t => {
  t.equal(estimate(cluster([...newlySeenVoters(3), unstarted('manual', { isLearner: false })])), undefined)
})
