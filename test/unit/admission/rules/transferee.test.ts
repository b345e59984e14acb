import t from 'tap'
import { chooseTransferee, MAX_LAG_ENTRIES } from '../../../../src/admission/rules/transferee.ts'
import type { MemberStatus, ObservedMember, Slowdown } from '../../../../src/admission/rules/types.ts'
import { dead, fakeMemberId, learner, unstarted, voter } from '../../../support/views.ts'

const INDEX = 50_000n
const STATUS: MemberStatus = {
  dbSizeBytes: 0, leader: fakeMemberId('m9'), raftIndex: INDEX, raftAppliedIndex: INDEX, errors: []
}
const follower = (name: string, status: Partial<MemberStatus> = {}): ObservedMember =>
  voter(name, { status: { ...STATUS, ...status } })
const lagging = (name: string, lag: bigint): ObservedMember => follower(name, { raftAppliedIndex: INDEX - lag })
const leader = follower('m9')

t.test('the transferee is a started voter that responds and is caught up', async t => {
  const cases: Record<string, [peers: ObservedMember[], expected: string | undefined]> = {
    'a single voter has none': [[], undefined],
    'the last by name': [[follower('m1'), follower('m3'), follower('m2')], 'm3'],
    'numbers in names are compared by value': [[follower('etcd-10'), follower('etcd-2')], 'etcd-10'],
    'never a learner': [[learner('m1', { status: STATUS })], undefined],
    'never an unstarted voter': [[unstarted('m1', { isLearner: false, ready: true })], undefined],
    'never a voter that is down': [[dead(voter('m1'))], undefined],
    'never one that responds only to clients': [[dead(follower('m1'))], undefined],
    'never one that has lost the leader': [[follower('m1', { leader: undefined })], undefined],
    'never one that is behind': [[lagging('m1', MAX_LAG_ENTRIES + 1n)], undefined],
    'a small lag is normal': [[lagging('m1', MAX_LAG_ENTRIES)], 'm1'],
    'one with a Status comes first': [[voter('m2'), follower('m1')], 'm1'],
    'one without is the last resort': [[voter('m1'), lagging('m2', INDEX)], 'm1']
  }
  for (const [name, [peers, expected]] of Object.entries(cases)) {
    t.equal(chooseTransferee([leader, ...peers], leader, [])?.name, expected, name)
  }
})

t.test('a slow voter takes over only if no other can', async t => {
  const [m1, m2] = [{ ...follower('m1'), responseMs: 5 }, { ...follower('m2'), responseMs: 105 }]
  const ofM2 = (cause: Slowdown['cause']): Slowdown[] => [{ cause, memberId: m2.id, value: 400, windowMs: 60_000 }]
  const cases: Record<string, [peers: ObservedMember[], slowdowns: Slowdown[], expected: string]> = {
    'a small difference in response time': [[m1, m2], [], 'm2'],
    'a late response': [[m1, { ...m2, responseMs: 106 }], [], 'm1'],
    'a stalled peer port': [[m1, { ...follower('m2'), health: 'slow' }], [], 'm1'],
    'a slow disk': [[m1, m2], ofM2('wal-fsync'), 'm1'],
    'a slow disk, and a voter without a Status': [[voter('m1'), m2], ofM2('wal-fsync'), 'm1'],
    'a slow disk, and no other voter': [[m2], ofM2('wal-fsync'), 'm2'],
    'elections that it has seen': [[m1, m2], ofM2('leader-changes'), 'm2'],
    'its distance from some server': [[m1, m2], ofM2('round-trip'), 'm2']
  }
  for (const [name, [peers, slowdowns, expected]] of Object.entries(cases)) {
    t.equal(chooseTransferee([leader, ...peers], leader, [{}, { slowdowns }])?.name, expected, name)
  }
})
