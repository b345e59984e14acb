import t from 'tap'
import type { Test } from 'tap'
import { fail } from '../../../../src/admission/ports.ts'
import type { Result } from '../../../../src/admission/ports.ts'
import { verdictOnRemoval } from '../../../../src/admission/rules/removal.ts'
import type { RemovalVerdict } from '../../../../src/admission/rules/removal.ts'
import { memberId } from '../../../../src/admission/rules/types.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../../src/admission/start.ts'
import type { Admission } from '../../../../src/admission/start.ts'
import { addTo, scriptedWorld } from '../../../support/fake-cluster.ts'
import type { ScriptedWorld } from '../../../support/fake-cluster.ts'
import { dead, idOf, learner, peerUrlOf, policy, slotOf, unstarted, view, voter } from '../../../support/views.ts'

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
    view([n, { ...m2, unconnected: [m3.id] }, m3]),
    { kind: 'wait', reason: 'MemberDown' }
  ],
  'one of three that disagree whether they have': [
    view([n, { ...m2, unconnected: [m3.id] }, { ...m3, unconnected: [] }]),
    { kind: 'remove' }
  ],
  'without a quorum': [view([n, m2], { stale: true }), { kind: 'wait', reason: 'NoQuorum' }],
  'while somebody joins': [view([n, m2, unstarted('m3')]), { kind: 'wait', reason: 'SlotTaken' }],
  'while somebody has the slot': [view([n, m2], { slot: slotOf('m3') }), { kind: 'wait', reason: 'SlotTaken' }],
  'a learner': [view([m1, learner('n')], { slot: slotOf('n') }), { kind: 'evict' }],
  'a voter that never started': [view([m1, m2, unstarted('n', { isLearner: false })]), { kind: 'evict' }]
}

t.test('who may be removed', async t => {
  for (const [name, [seen, verdict]] of Object.entries(table)) {
    const member = seen.members.find(({ id }) => id === n.id)!
    t.match(verdictOnRemoval(seen, member), verdict, name)
  }
})

async function admissionTo (t: Test, world: ScriptedWorld): Promise<Admission> {
  const admission = await startAdmission(world, policy, { id: 'r1', address: '', version: '', caFingerprint: '' })
  t.teardown(async () => {
    const closing = admission.close()
    await world.clock.advance(60_000)
    await closing
  })
  return admission
}

t.test('a leader is not removed if another voter has died while it handed over', async t => {
  const scripted = scriptedWorld([voter('m1', { id: memberId('1') }), voter('m2'), voter('m3')])
  scripted.applied.set(memberId('1'), 1n)
  const moveLeader = async (): Promise<Result<void>> => {
    scripted.peers.set(idOf('m3'), 'silent')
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
  const world = scriptedWorld([voter('m1'), voter('m2')])
  const admission = await admissionTo(t, world)
  const remove = async (id: ReturnType<typeof idOf>, patienceMs = 8_000): Promise<unknown> => {
    let answer: unknown = 'none yet'
    void admission.removeMember(id, 'test', patienceMs).then(given => { answer = given })
    await world.clock.advance(5_000)
    return answer
  }
  t.equal(await remove(idOf('m2'), 0), undefined, 'without patience too, where nothing is in the way')
  const pending = addTo(world, peerUrlOf('m3'))
  world.removalsPutOff = 3
  t.equal(await remove(pending), undefined)
  t.same(world.steps, [`removed ${idOf('m2')}`, `adopted ${pending}`, `evicted ${pending}`, `gone ${pending}`])
  t.same(world.changes, [`remove ${idOf('m2')}`, `remove ${pending}`])
  t.equal(admission.views.latest()?.slot, undefined)
  t.match(await remove(idOf('m1')), { kind: 'refuse', reason: 'LastVoter' })
})
