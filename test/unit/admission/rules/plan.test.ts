import fc from 'fast-check'
import t from 'tap'
import { planNextStep } from '../../../../src/admission/rules/plan.ts'
import { promotionBlocker } from '../../../../src/admission/rules/quorum.ts'
import type { ClusterView, MemberStatus } from '../../../../src/admission/rules/types.ts'
import {
  dead, fakeMemberId, learner, policy, records, stalled, unreachable, unstarted, view, voter
} from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const voters = [m1, m2, m3]
const { startTimeoutMs, stallTimeoutMs, catchUpTimeoutMs } = policy
const lagging: MemberStatus = { dbSizeBytes: 1, leader: m1.id, raftIndex: 9n, raftAppliedIndex: 1n, errors: [] }
const evicting = { records: records({ n: { evictingAt: 'now' } }) }
const withDataLoss = { records: records({ n: { dataLossReported: true } }) }

const cases: Record<string, readonly [view: ClusterView, elapsedMs: number, expected: object]> = {
  'promotes a ready learner': [view([...voters, learner('n')]), 1_000, { kind: 'promote' }],
  'promotes a learner in a single-voter cluster': [view([m1, learner('n')]), 1_000, { kind: 'promote' }],
  'does not promote a learner at whose peer URL something else responds': [
    view([...voters, learner('n', { peer: 'other-service', ready: false })]),
    1_000,
    { kind: 'wait', message: /something other than etcd's peer port/ }
  ],
  'gives that as the cause of its eviction': [
    view([...voters, learner('n', { peer: 'other-service', ready: false, peerUnreachableForMs: startTimeoutMs })]),
    startTimeoutMs,
    { kind: 'evict', message: /something other than etcd's peer port/ }
  ],
  'releases a learner that another tool added':
    [view([...voters, learner('n')], { records: new Map() }), 1_000, { kind: 'release' }],
  'does not promote a learner that just died': [view([...voters, dead(learner('n'), 10)]), 1_000, { kind: 'wait' }],
  'waits for an unstarted learner':
    [view([...voters, unstarted('n')]), 1_000, { kind: 'wait', message: /has not started/ }],
  'does not promote without quorum': [view([...voters, learner('n')], { stale: true }), 1_000, { kind: 'wait' }],
  'promotes if the learner and the ready voters form the new quorum':
    [view([m1, dead(m2), learner('n')]), 1_000, { kind: 'promote' }],
  'does not promote while two of three voters are down':
    [view([m1, dead(m2), dead(m3), learner('n')]), 1_000, { kind: 'wait' }],
  'does not promote during an alarm':
    [view([...voters, learner('n')], { alarms: ['NOSPACE'] }), 1_000, { kind: 'wait', message: /NOSPACE/ }],
  'does not promote a learner that responds but has not started':
    [view([...voters, unstarted('n', { alive: true, ready: true })]), 1_000, { kind: 'wait', message: /data$/ }],
  'suggests no remedy for a started learner that is down':
    [view([...voters, dead(learner('n'), 10)]), 1_000, { message: /^the member is down$/ }],
  'gives both causes for a started learner that is unreachable':
    [view([...voters, unreachable(learner('n'))]), 1_000, { message: /not responding within 700 ms.*latency/ }],
  'does not call a slow learner down':
    [view([...voters, stalled(learner('n'))]), 1_000, { kind: 'wait', message: /it is running/ }],
  'blames neither the peer URL nor TLS for a learner that is down': [
    view([...voters, dead(learner('n', { peerUnreachableForMs: 10, isUnverified: true }), 10)]),
    1_000,
    { kind: 'wait', message: /is down$/ }
  ],
  'does not promote a learner that the server cannot verify': [
    view([...voters, learner('n', { ready: false, isUnverified: true })]),
    1_000,
    { kind: 'wait', message: /cannot verify/ }
  ],
  'does not blame TLS for a slow learner whose client port is verified': [
    view([...voters, learner('n', { ready: false, isUnverified: true, status: lagging })]),
    1_000,
    { kind: 'wait', message: /not responding/ }
  ],
  'names data loss as the cause of an eviction':
    [view([...voters, dead(learner('n'))], withDataLoss), 0, { kind: 'evict', message: /lost its data/ }],
  'evicts with the recorded cause': [
    view([...voters, learner('n')], { records: records({ n: { evictingAt: 'now', message: 'revoked' } }) }),
    0,
    { kind: 'evict', message: 'revoked' }
  ],
  'evicts a foreign learner as soon as the grace period ends':
    [view([m1, unstarted('n', { peer: 'foreign', unreachableForMs: 30_000 })]), 30_000, { kind: 'evict' }],
  'does not apply that grace period to a learner that is merely down':
    [view([m1, dead(learner('n'), 30_000)]), 30_000, { kind: 'wait' }],
  'restarts the timeouts of a started learner on adoption': [
    view([m1, { ...dead(learner('n'), startTimeoutMs), peerUnreachableForMs: startTimeoutMs }]), 1_000, { kind: 'wait' }
  ],
  'reports a dead learner as down rather than stalled': [
    view([m1, { ...dead(learner('n'), 1_000), stalledForMs: stallTimeoutMs }]), stallTimeoutMs, { kind: 'wait' }
  ],
  'never times out a learner that makes measurable progress':
    [view([m1, learner('n', { status: lagging })]), 2 * catchUpTimeoutMs, { kind: 'promote' }],
  'keeps a learner for as long as its snapshot may take': [
    view([voter('m1', { status: { ...lagging, dbSizeBytes: 30e6 } }), unstarted('n', { alive: true })]),
    startTimeoutMs + 29_999,
    { kind: 'wait' }
  ],
  'reports the timeout in seconds':
    [view([m1, dead(learner('n'), startTimeoutMs)]), startTimeoutMs, { message: /for 300 s/ }],
  'completes an eviction that is in progress': [view([...voters, learner('n')], evicting), 1_000, { kind: 'evict' }],
  'evicts a learner with lost data as soon as it stops responding':
    [view([...voters, dead(learner('n'), 1)], withDataLoss), 1_000, { kind: 'evict' }],
  'does not promote a live learner with lost data':
    [view([...voters, learner('n')], withDataLoss), 1_000, { kind: 'wait' }],
  'evicts a live learner with lost data after --start-timeout':
    [view([...voters, learner('n')], withDataLoss), startTimeoutMs, { kind: 'evict' }],
  'evicts an unstarted learner after --start-timeout':
    [view([...voters, unstarted('n', { unreachableForMs: startTimeoutMs })]), startTimeoutMs, { kind: 'evict' }],
  'keeps an unstarted learner past --start-timeout while its peer port responds':
    [view([...voters, unstarted('n', { alive: true, unreachableForMs: 0 })]), 2 * startTimeoutMs, { kind: 'wait' }],
  'evicts an unstarted learner after the catch-up timeout, even if it responds':
    [view([...voters, unstarted('n', { alive: true, unreachableForMs: 0 })]), catchUpTimeoutMs, { kind: 'evict' }],
  'restarts the timeouts when another replica adopts the learner':
    [view([...voters, unstarted('n', { unreachableForMs: 2 * startTimeoutMs })]), 1_000, { kind: 'wait' }],
  'evicts a started learner that has been down for --start-timeout':
    [view([...voters, dead(learner('n'), startTimeoutMs)]), startTimeoutMs, { kind: 'evict' }],
  'waits for a learner that is loading data': [
    view([...voters, learner('n', { ready: false, peer: 'uninitialized' })]),
    catchUpTimeoutMs - 1,
    { kind: 'wait', message: /still loading/ }
  ],
  'does not promote a learner whose peer URL is unreachable': [
    view([...voters, learner('n', { ready: false, peerUnreachableForMs: 60_000 })]),
    60_000,
    { kind: 'wait', message: /peer URL https:\/\/n\.example:2380/ }
  ],
  'evicts a learner whose peer URL has been unreachable for --start-timeout': [
    view([...voters, learner('n', { ready: false, peerUnreachableForMs: startTimeoutMs })]),
    startTimeoutMs,
    { kind: 'evict', message: /peer URL/ }
  ],
  'does not promote a learner with an invalid certificate': [
    view([...voters, learner('n', { tlsError: 'does not name n.example' })]),
    1_000,
    { kind: 'wait', message: /certificate does not name n\.example/ }
  ],
  'evicts a learner with an invalid certificate after --start-timeout': [
    view([...voters, learner('n', { tlsError: 'has expired' })]),
    startTimeoutMs,
    { kind: 'evict', message: /has expired/ }
  ],
  'evicts a learner early if it bootstrapped a separate cluster': [
    view([...voters, unstarted('n', { peer: 'foreign', unreachableForMs: 40_000 })],
      { isK0s: true, records: records({ n: {} }) }),
    40_000,
    { kind: 'evict', message: /another cluster.*2380.*k0s reset/ }
  ],
  'names the port and `k0s reset` while an unstarted learner does not respond':
    [view([...voters, unstarted('n')], { isK0s: true }), 10_000, { kind: 'wait', message: /port 2380.*k0s reset/ }],
  'does not claim that an evicted learner never ran': [
    view([...voters, unstarted('n', { unreachableForMs: startTimeoutMs })], { isK0s: true }),
    startTimeoutMs,
    { kind: 'evict', message: /or port 2380 is blocked.*k0s reset/ }
  ],
  'does not claim that a silent learner responded, whichever timeout ends first': [
    view([voter('m1', { status: lagging }), unstarted('n', { unreachableForMs: startTimeoutMs - 50 })]),
    startTimeoutMs + 50,
    { kind: 'evict', message: /no response/ }
  ],
  'allows a grace period for a leftover etcd from another cluster': [
    view([...voters, unstarted('n', { peer: 'foreign', unreachableForMs: 40_000 })]),
    5_000,
    { kind: 'wait', message: /another cluster/ }
  ],
  'evicts a learner that makes no progress within the stall timeout': [
    view([...voters, learner('n', { stalledForMs: stallTimeoutMs, status: lagging })]),
    stallTimeoutMs,
    { kind: 'evict' }
  ],
  'tries to promote a learner with unknown progress until the catch-up timeout':
    [view([...voters, learner('n')]), catchUpTimeoutMs - 1, { kind: 'promote' }],
  'evicts a learner with unknown progress after the catch-up timeout':
    [view([...voters, learner('n')]), catchUpTimeoutMs, { kind: 'evict' }],
  'does not count a cluster outage toward the stall timeout':
    [view([...voters, learner('n', { stalledForMs: 2 * catchUpTimeoutMs })]), 1_000, { kind: 'promote' }],
  'extends the start timeout only by the expected snapshot transfer time': [
    view([voter('m1', { status: { ...lagging, dbSizeBytes: 30e6 } }), unstarted('n', { alive: true })]),
    startTimeoutMs + 30_000,
    { kind: 'evict' }
  ],
  'does not time out an unstarted voter': [
    view([...voters, unstarted('n', { isLearner: false, unreachableForMs: 100 * startTimeoutMs })]),
    100 * startTimeoutMs,
    { kind: 'wait' }
  ],
  'evicts an unstarted voter whose owner reports data loss':
    [view([...voters, unstarted('n', { isLearner: false })], withDataLoss), 1_000, { kind: 'evict' }],
  'evicts an unstarted voter whose removal was requested': [
    view([...voters, unstarted('n', { isLearner: false })], { records: records({ n: { removalRequested: true } }) }),
    1_000,
    { kind: 'evict', message: 'removal was requested' }
  ],
  'keeps an unstarted voter with lost data if removal would break quorum':
    [view([dead(m1), unstarted('n', { isLearner: false })], withDataLoss), 1_000, { kind: 'wait' }],
  'finishes once the member is a voter':
    [view([...voters, voter('n')]), 1_000, { kind: 'finish', outcome: 'promoted' }],
  'finishes once the member is removed': [view(voters), 1_000, { kind: 'finish', outcome: 'abandoned' }]
}

for (const [title, [cluster, elapsedMs, expected]] of Object.entries(cases)) {
  t.test(title, async t => {
    t.match(planNextStep(cluster, fakeMemberId('n'), elapsedMs, policy), expected)
  })
}

t.test('the final check blocks the promotion of a learner that was marked for eviction meanwhile', async t => {
  t.match(promotionBlocker(view([m1, learner('n')], evicting), learner('n')), /eviction in progress: removal/)
})

t.test('never promotes an unsafe learner or evicts a started voter', async t => {
  const anyScenario = fc.record({
    kind: fc.constantFrom('voter', 'dead', 'learner', 'deadLearner', 'unstarted', 'unstartedVoter'),
    downForMs: fc.nat(2 * startTimeoutMs),
    deadVoters: fc.nat(3),
    isEvicting: fc.boolean(),
    dataLost: fc.boolean(),
    stale: fc.boolean(),
    elapsedMs: fc.nat(2 * catchUpTimeoutMs)
  })
  fc.assert(fc.property(anyScenario, ({ kind, downForMs, deadVoters, isEvicting, dataLost, stale, elapsedMs }) => {
    const member = {
      voter: voter('n'),
      dead: dead(voter('n'), downForMs),
      learner: learner('n'),
      deadLearner: dead(learner('n'), downForMs),
      unstarted: unstarted('n'),
      unstartedVoter: unstarted('n', { isLearner: false })
    }[kind]
    const others = voters.map((peer, index) => index < deadVoters ? dead(peer) : peer)
    const record = { dataLossReported: dataLost, ...isEvicting ? { evictingAt: 'now' } : {} }
    const cluster = view([...others, member], { stale, records: records({ n: record }) })
    const step = planNextStep(cluster, fakeMemberId('n'), elapsedMs, policy)
    const liveVoters = 3 - deadVoters
    if (step.kind === 'evict') {
      const { isLearner, name } = step.member
      return !stale && (isLearner || (name === '' && dataLost && liveVoters >= 2))
    }
    if (step.kind === 'promote') {
      const { ready, name } = step.member
      return !stale && !isEvicting && !dataLost && ready && name !== '' && liveVoters + 1 >= 3
    }
    return true
  }), { numRuns: 3_000 })
  t.pass('3,000 views')
})
