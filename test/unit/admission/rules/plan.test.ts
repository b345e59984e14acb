import t from 'tap'
import fc from 'fast-check'
import { planNextStep } from '../../../../src/admission/rules/plan.ts'
import type { ClusterView, MemberStatus } from '../../../../src/admission/rules/types.ts'
import { dead, fakeMemberId, learner, policy, records, unstarted, view, voter } from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]
const { startTimeoutMs, stallTimeoutMs, catchUpTimeoutMs } = policy
const behind: MemberStatus = { dbSizeBytes: 1, leader: fakeMemberId('m1'), raftIndex: 9n, raftAppliedIndex: 1n, errors: [] }
const evicting = { records: records({ n: { evictingAt: 'now' } }) }
const lost = { records: records({ n: { dataLost: true } }) }

const table: Record<string, readonly [view: ClusterView, attendedForMs: number, step: object]> = {
  'a living learner is promoted': [view([...three, learner('n')]), 1_000, { kind: 'promote' }],
  'beside a single voter too': [view([m1, learner('n')]), 1_000, { kind: 'promote' }],
  'one that died a moment ago is not promoted': [view([...three, dead(learner('n'), 10)]), 1_000, { kind: 'wait' }],
  'one that has not started is waited for': [view([...three, unstarted('n')]), 1_000, { kind: 'wait' }],
  'no promotion without a quorum': [view([...three, learner('n')], { stale: true }), 1_000, { kind: 'wait' }],
  'a learner and one of two voters are a quorum of three':
    [view([m1, dead(m2), learner('n')]), 1_000, { kind: 'promote' }],
  'no promotion while two of three voters are dead':
    [view([m1, dead(m2), dead(m3), learner('n')]), 1_000, { kind: 'wait' }],
  'an eviction that was begun goes on': [view([...three, learner('n')], evicting), 1_000, { kind: 'evict' }],
  'one whose data is lost is evicted as soon as it does not answer':
    [view([...three, dead(learner('n'), 1)], lost), 1_000, { kind: 'evict' }],
  'one whose data is lost and that still answers is waited for, and never promoted':
    [view([...three, learner('n')], lost), 1_000, { kind: 'wait' }],
  'but for --start-timeout only': [view([...three, learner('n')], lost), startTimeoutMs, { kind: 'evict' }],
  'one that never started is evicted after --start-timeout':
    [view([...three, unstarted('n', { unreachableForMs: startTimeoutMs })]), startTimeoutMs, { kind: 'evict' }],
  'not while its peer port answers':
    [view([...three, unstarted('n', { alive: true, unreachableForMs: 0 })]), 2 * startTimeoutMs, { kind: 'wait' }],
  'which helps for --catch-up-timeout':
    [view([...three, unstarted('n', { alive: true, unreachableForMs: 0 })]), catchUpTimeoutMs, { kind: 'evict' }],
  'an adopter starts the ages anew':
    [view([...three, unstarted('n', { unreachableForMs: 2 * startTimeoutMs })]), 1_000, { kind: 'wait' }],
  'a started learner is evicted when it has been dead for --start-timeout':
    [view([...three, dead(learner('n'), startTimeoutMs)]), startTimeoutMs, { kind: 'evict' }],
  'one that loads the cluster\'s data is waited for, however long that takes':
    [view([...three, learner('n', { ready: false })]), catchUpTimeoutMs - 1, { kind: 'wait', message: /still loading/ }],
  'one that nobody reaches at its peer URL is not promoted': [
    view([...three, learner('n', { ready: false, peerUnreachableForMs: 60_000 })]),
    60_000,
    { kind: 'wait', message: /peer URL, https:\/\/n\.example:2380/ }
  ],
  'and evicted after --start-timeout': [
    view([...three, learner('n', { ready: false, peerUnreachableForMs: startTimeoutMs })]),
    startTimeoutMs,
    { kind: 'evict', message: /peer URL/ }
  ],
  'one whose certificate the others refuse is not promoted: they could not call it': [
    view([...three, learner('n', { tlsError: 'does not name n.example' })]),
    1_000,
    { kind: 'wait', message: /certificate does not name n\.example/ }
  ],
  'nor kept for longer than --start-timeout': [
    view([...three, learner('n', { tlsError: 'has expired' })]),
    startTimeoutMs,
    { kind: 'evict', message: /has expired/ }
  ],
  'one that has begun a cluster of its own is removed soon': [
    view([...three, unstarted('n', { peer: 'foreign', unreachableForMs: 40_000 })]),
    40_000,
    { kind: 'evict', message: /another cluster.*2380.*k0s reset/ }
  ],
  'but not for an etcd that was left behind there, and is about to be ended': [
    view([...three, unstarted('n', { peer: 'foreign', unreachableForMs: 40_000 })]),
    5_000,
    { kind: 'wait', message: /another cluster/ }
  ],
  'and when it makes no progress for --stall-timeout': [
    view([...three, learner('n', { stalledForMs: stallTimeoutMs, status: behind })]),
    stallTimeoutMs,
    { kind: 'evict' }
  ],
  'where its Status cannot be read, an answer counts until --catch-up-timeout':
    [view([...three, learner('n')]), catchUpTimeoutMs - 1, { kind: 'promote' }],
  'and no longer': [view([...three, learner('n')]), catchUpTimeoutMs, { kind: 'evict' }],
  'after a long outage, in which nobody could attend it, a learner is promoted and not evicted':
    [view([...three, learner('n', { stalledForMs: 2 * catchUpTimeoutMs })]), 1_000, { kind: 'promote' }],
  'nor does whatever answers there hold the slot for longer than the database takes': [
    view([voter('m1', { status: { ...behind, dbSizeBytes: 30e6 } }), unstarted('n', { alive: true })]),
    startTimeoutMs + 30_000,
    { kind: 'evict' }
  ],
  'a voter that never started is never removed': [
    view([...three, unstarted('n', { isLearner: false, unreachableForMs: 100 * startTimeoutMs })]),
    100 * startTimeoutMs,
    { kind: 'wait' }
  ],
  'but on its joiner\'s word': [view([...three, unstarted('n', { isLearner: false })], lost), 1_000, { kind: 'evict' }],
  'and not even then where the others cannot spare it':
    [view([dead(m1), unstarted('n', { isLearner: false })], lost), 1_000, { kind: 'wait' }],
  'a voter ends the join': [view([...three, voter('n')]), 1_000, { kind: 'finish', outcome: 'voter' }],
  'a member that is gone ends it as well': [view(three), 1_000, { kind: 'finish', outcome: 'abandoned' }]
}

t.test('the next step for the member that is attended', async t => {
  for (const [name, [seen, attendedForMs, step]] of Object.entries(table)) {
    t.match(planNextStep(seen, fakeMemberId('n'), attendedForMs, policy), step, name)
  }
})

t.test('whatever the view: no dead or given-up learner is promoted, and no started voter is evicted', async t => {
  const any = fc.record({
    kind: fc.constantFrom('voter', 'dead', 'learner', 'deadLearner', 'unstarted', 'unstartedVoter'),
    silent: fc.nat(2 * startTimeoutMs),
    dead: fc.nat(3),
    isEvicting: fc.boolean(),
    dataLost: fc.boolean(),
    stale: fc.boolean(),
    attendedForMs: fc.nat(2 * catchUpTimeoutMs)
  })
  fc.assert(fc.property(any, ({ kind, silent, dead: deadVoters, isEvicting, dataLost, stale, attendedForMs }) => {
    const member = {
      voter: voter('n'),
      dead: dead(voter('n'), silent),
      learner: learner('n'),
      deadLearner: dead(learner('n'), silent),
      unstarted: unstarted('n'),
      unstartedVoter: unstarted('n', { isLearner: false })
    }[kind]
    const others = three.map((one, at) => at < deadVoters ? dead(one) : one)
    const record = { dataLost, ...isEvicting ? { evictingAt: 'now' } : {} }
    const seen = view([...others, member], { stale, records: records({ n: record }) })
    const step = planNextStep(seen, fakeMemberId('n'), attendedForMs, policy)
    const living = 3 - deadVoters
    if (step.kind === 'evict') {
      const { isLearner, name } = step.member
      return !stale && (isLearner || (name === '' && dataLost && living >= 2))
    }
    if (step.kind === 'promote') {
      const { ready: fit, name } = step.member
      return !stale && !isEvicting && !dataLost && fit && name !== '' && living + 1 >= 3
    }
    return true
  }), { numRuns: 3_000 })
  t.pass('3,000 views')
})
