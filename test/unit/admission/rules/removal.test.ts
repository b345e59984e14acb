import t from 'tap'
import type { Test } from 'tap'
import { fail } from '../../../../src/admission/ports.ts'
import type { EtcdResult } from '../../../../src/admission/ports.ts'
import { decideRemoval } from '../../../../src/admission/rules/removal.ts'
import type { RemovalVerdict } from '../../../../src/admission/rules/removal.ts'
import { memberId } from '../../../../src/admission/rules/types.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../../src/admission/start.ts'
import type { AdmissionService } from '../../../../src/admission/start.ts'
import { insertLearner, createFakeCluster } from '../../../support/fake-cluster.ts'
import type { FakeCluster } from '../../../support/fake-cluster.ts'
import { dead, fakeMemberId, learner, fakePeerUrl, policy, lockHeldFor, unstarted, view, voter } from '../../../support/views.ts'

const n = voter('n')
const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')

const table: Record<string, readonly [view: ClusterView, verdict: Partial<RemovalVerdict>]> = {
  'one of three': [view([n, m2, m3]), { kind: 'remove' }],
  'one of two': [view([n, m2]), { kind: 'remove' }],
  'the last one': [view([n]), { kind: 'refuse', reason: 'LastVoter' }],
  'the last voter beside a learner': [view([n, learner('m2')]), { kind: 'refuse', reason: 'LastVoter' }],
  'one of two whose other one is dead': [view([n, dead(m2)]), { kind: 'wait', reason: 'MemberDown' }],
  'a dead one of three': [view([dead(n), m2, m3]), { kind: 'remove' }],
  'a living one of three with another one dead': [view([n, dead(m2), m3]), { kind: 'wait', reason: 'MemberDown' }],
  'one of three that have no other connection': [
    view([n, { ...m2, disconnectedPeers: [m3.id] }, m3]),
    { kind: 'wait', reason: 'MemberDown' }
  ],
  'one of three that disagree whether they have': [
    view([n, { ...m2, disconnectedPeers: [m3.id] }, { ...m3, disconnectedPeers: [] }]),
    { kind: 'remove' }
  ],
  'without a quorum': [view([n, m2], { stale: true }), { kind: 'wait', reason: 'NoQuorum' }],
  'while somebody joins': [view([n, m2, unstarted('m3')]), { kind: 'wait', reason: 'JoinInProgress' }],
  'while somebody has the slot': [view([n, m2], { lock: lockHeldFor('m3') }), { kind: 'wait', reason: 'JoinInProgress' }],
  'a learner': [view([m1, learner('n')], { lock: lockHeldFor('n') }), { kind: 'evict' }],
  'a voter that never started': [view([m1, m2, unstarted('n', { isLearner: false })]), { kind: 'evict' }]
}

t.test('who may be removed', async t => {
  for (const [name, [seen, verdict]] of Object.entries(table)) {
    const member = seen.members.find(({ id }) => id === n.id)!
    t.match(decideRemoval(seen, member), verdict, name)
  }
})

async function admissionTo (t: Test, world: FakeCluster): Promise<AdmissionService> {
  const admission = await startAdmission(world, policy, { id: 'r1', address: '', version: '', caFingerprint: '' })
  t.teardown(async () => {
    const closing = admission.close()
    await world.clock.advance(60_000)
    await closing
  })
  return admission
}

t.test('a leader is not removed if another voter has died while it handed over', async t => {
  const scripted = createFakeCluster([voter('m1', { id: memberId('1') }), voter('m2'), voter('m3')])
  scripted.appliedIndexes.set(memberId('1'), 1n)
  const moveLeader = async (): Promise<EtcdResult<void>> => {
    scripted.peerPorts.set(fakeMemberId('m3'), 'unreachable')
    await scripted.clock.sleep(2_000)
    return fail('ambiguous', 'timed out')
  }
  const world = { ...scripted, membership: { ...scripted.membership, moveLeader } }
  const admission = await admissionTo(t, world)
  let answer: unknown
  void admission.removeMember(memberId('1'), 'test', 1_000).then(given => { answer = given })
  await world.clock.advance(5_000)
  t.match(answer, { kind: 'wait', reason: 'MemberDown' })
  t.same(world.changes, [])
})

t.test('a voter is removed under the slot, a learner by its attendant; each is told once', async t => {
  const world = createFakeCluster([voter('m1'), voter('m2')])
  const admission = await admissionTo(t, world)
  const remove = async (id: ReturnType<typeof fakeMemberId>, patienceMs = 8_000): Promise<unknown> => {
    let answer: unknown = 'none yet'
    void admission.removeMember(id, 'test', patienceMs).then(given => { answer = given })
    await world.clock.advance(5_000)
    return answer
  }
  t.equal(await remove(fakeMemberId('m2'), 0), undefined, 'without patience too, where nothing is in the way')
  const pending = insertLearner(world, fakePeerUrl('m3'))
  world.removalsToReject = 3
  t.equal(await remove(pending), undefined)
  t.same(world.steps, [`removed ${fakeMemberId('m2')}`, `adopted ${pending}`, `evicted ${pending}`, `gone ${pending}`])
  t.same(world.changes, [`remove ${fakeMemberId('m2')}`, `remove ${pending}`])
  t.equal(admission.views.latest()?.lock, undefined)
  t.match(await remove(fakeMemberId('m1')), { kind: 'refuse', reason: 'LastVoter' })
})
