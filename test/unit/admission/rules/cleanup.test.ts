import t from 'tap'
import {
  advanceCountdowns, explainCleanup, findVacancies, findVacancyFor, selectDeadVoter
} from '../../../../src/admission/rules/cleanup.ts'
import type { Countdown } from '../../../../src/admission/rules/cleanup.ts'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import type { ClusterView, LeaderTraffic, PendingCleanup } from '../../../../src/admission/rules/types.ts'
import { dead, lockHeldFor, policy, unstarted, view, voter } from '../../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const down = dead(voter('m4'))
const members = [m1, m2, m3, down]
const countdown: Countdown = { deadForMs: 20_000, leader: m1.id, receivedBytes: 7, sampledAtMs: 100_000 }
const countdowns = new Map([[down.id, countdown]])
const silence: LeaderTraffic = { leader: m1.id, receivedBytes: new Map([[down.id, 7]]) }
const paused = { pause: { user: 'ann', reason: 'upgrade', since: '' } }

t.test('a countdown advances only while both the server and the same leader observe silence', async t => {
  const deadForMs = (cluster: ClusterView, traffic: LeaderTraffic | undefined, gapMs = 1_000): number | undefined =>
    advanceCountdowns(countdowns, cluster, traffic, countdown.sampledAtMs + gapMs).get(down.id)?.deadForMs
  t.equal(deadForMs(view(members), silence), 21_000)
  t.equal(deadForMs(view(members), silence, 6_000), 22_000, 'a short gap counts as two seconds')
  t.equal(deadForMs(view(members), silence, 6_001), 0, 'a long gap restarts it')
  t.equal(deadForMs(view(members), { ...silence, receivedBytes: new Map([[down.id, 8]]) }), 0, 'traffic')
  t.equal(deadForMs(view(members, { leader: m2.id }), { ...silence, leader: m2.id }), 0, 'a new leader')
  t.equal(deadForMs(view([m1, m2, m3, dead(down, 500)]), silence), 500, 'recent contact with the server')
  t.equal(deadForMs(view(members), undefined), 20_000, 'no sample')
  t.equal(deadForMs(view(members), undefined, 6_001), undefined, 'no sample for too long')
  t.equal(deadForMs(view(members, { stale: true }), silence), 20_000, 'no quorum')
  t.equal(deadForMs(view(members, { leader: m2.id }), silence), 20_000, 'a sample from a former leader')
  t.equal(advanceCountdowns(new Map(), view(members), undefined, 0).size, 0)
})

t.test('a dead voter is selected only if every condition holds', async t => {
  const select = (cluster: ClusterView, overrides = {}, sampledAtMs = countdown.sampledAtMs): string | undefined =>
    selectDeadVoter(cluster, countdowns, sampledAtMs, { ...policy, deadMemberTimeoutMs: 20_000, ...overrides })?.name
  t.equal(select(view(members)), 'm4')
  t.equal(select(view(members), { deadMemberTimeoutMs: 0 }), undefined, 'cleanup is disabled')
  t.equal(select(view(members), { deadMemberTimeoutMs: 20_001 }), undefined, 'too early')
  t.equal(select(view(members), {}, countdown.sampledAtMs + 1), undefined, 'the latest sample failed')
  t.equal(select(view([m1, m2, m3, voter('m4')])), undefined, 'the voter has recovered')
  t.equal(select(view([m1, m2, m3, dead(voter('m5'))])), undefined, 'another voter has no countdown')
  t.equal(select(view(members), { minVoters: 4 }), undefined, 'below --min-voters')
  t.equal(select(view(members, { successors: [down.id] }), { minVoters: 4 }), 'm4', 'a successor is waiting')
  t.equal(select(view([m1, dead(m2), dead(m3), down])), undefined, 'quorum would be lost')
  t.equal(select(view([...members, unstarted('n')])), undefined, 'a member is pending')
  for (const blocker of [paused, { alarms: ['NOSPACE'] }, { lock: lockHeldFor('n') }, { stale: true }] as const) {
    t.equal(select(view(members, blocker)), undefined, Object.keys(blocker).join())
  }
})

const due: PendingCleanup = { memberId: down.id, remainingMs: 0, recordedAt: '', needsSuccessor: true }
const ofOtherVoter = { ...due, memberId: m3.id }

t.test('explains a blocked cleanup, or one that no server is counting down', async t => {
  t.equal(explainCleanup(view(members, { cleanups: [ofOtherVoter, due] }), down), undefined)
  t.match(explainCleanup(view(members, { cleanups: [ofOtherVoter] }), down), /no server has confirmed/)
  t.match(explainCleanup(view(members, paused), down), /paused/)
})

t.test('a vacancy is a dead voter whose removal waits only for a joiner', async t => {
  const vacancies = (...cleanups: PendingCleanup[]): unknown => findVacancies(view(members, { cleanups }))
  t.same(vacancies({ ...due, remainingMs: 1 }, due), [down.id])
  t.same(vacancies({ ...due, remainingMs: 1 }, { ...due, needsSuccessor: false }, ofOtherVoter), [])
})

t.test('only a joiner that a vacancy blocks can become its successor', async t => {
  const cluster = view(members, { cleanups: [due] })
  const replacing = (memberId = down.id) =>
    ({ ...mustWait('ReplacementDelayed', ''), replacement: { memberId, remainingMs: 1, isVerified: false } })
  t.equal(findVacancyFor(cluster, mustWait('MemberDown', '')), down.id)
  t.equal(findVacancyFor(cluster, replacing()), down.id)
  t.equal(findVacancyFor(cluster, replacing(m3.id)), undefined)
  t.equal(findVacancyFor(cluster, { ...mustWait('MemberDown', ''), isJoinerSpecific: true }), undefined)
  t.equal(findVacancyFor(cluster, mustWait('Paused', '')), undefined)
})
