import t from 'tap'
import type { Test } from 'tap'
import { decideRemoval, listVotersToSync } from '../../../../src/admission/rules/removal.ts'
import type { RemovalVerdict } from '../../../../src/admission/rules/removal.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../../src/admission/start.ts'
import type { AdmissionService } from '../../../../src/admission/start.ts'
import { fail, hexId, memberId } from '../../../../src/lib/etcd.ts'
import type { EtcdResult, MemberId } from '../../../../src/lib/etcd.ts'
import { createFakeCluster, insertLearner } from '../../../support/fake-cluster.ts'
import type { FakeCluster } from '../../../support/fake-cluster.ts'
import {
  dead, fakeMemberId, fakePeerUrl, learner, lockHeldFor, policy, unstarted, view, voter
} from '../../../support/views.ts'

const target = voter('n')
const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const status = { dbSizeBytes: 1, leader: m2.id, raftIndex: 1n, raftAppliedIndex: 1n, errors: [] }

const cases: Record<string, readonly [view: ClusterView, verdict: Partial<RemovalVerdict>]> = {
  'removes one of three voters': [view([target, m2, m3]), { kind: 'remove' }],
  'removes one of two voters': [view([target, m2]), { kind: 'remove' }],
  'refuses to remove the only member': [view([target]), { kind: 'refuse', reason: 'LastVoter' }],
  'refuses to remove the last voter even if a learner exists':
    [view([target, learner('m2')]), { kind: 'refuse', reason: 'LastVoter' }],
  'waits if the only other voter is down': [view([target, dead(m2)]), { kind: 'wait', reason: 'MemberDown' }],
  'removes a dead voter from a cluster of three': [view([dead(target), m2, m3]), { kind: 'remove' }],
  'waits if one of the two remaining voters is down':
    [view([target, dead(m2), m3]), { kind: 'wait', reason: 'MemberDown' }],
  'waits if the remaining voters are disconnected': [
    view([target, { ...m2, disconnectedPeers: [m3.id] }, m3]),
    { kind: 'wait', reason: 'MemberDown' }
  ],
  'ignores a disconnection that the other voter contradicts': [
    view([target, { ...m2, disconnectedPeers: [m3.id] }, { ...m3, connectedPeers: [m2.id] }]),
    { kind: 'remove' }
  ],
  'waits if a restart has erased one report of a lost link': [
    view([target, { ...m2, connectedPeers: [], disconnectedPeers: [m3.id] }, { ...m3, connectedPeers: [target.id] }]),
    { kind: 'wait', reason: 'MemberDown' }
  ],
  'waits if the link between the remaining voters never came up': [
    view([target, { ...m2, connectedPeers: [target.id] }, { ...m3, connectedPeers: [target.id] }]),
    { kind: 'wait', reason: 'MemberDown' }
  ],
  'counts a link that one voter does not mention if the other\'s metrics are unreadable':
    [view([target, { ...m2, connectedPeers: [target.id] }, m3]), { kind: 'remove' }],
  'does not expect a voter to be connected to itself':
    [view([target, { ...m2, connectedPeers: [] }]), { kind: 'remove' }],
  'does not count a voter that has no leader':
    [view([target, m2, { ...m3, status: { ...status, leader: undefined } }]), { kind: 'wait', reason: 'MemberDown' }],
  'counts a voter that has a leader': [view([target, m2, { ...m3, status }]), { kind: 'remove' }],
  'removes a voter if one of the others is connected to a majority': [
    view([target, m1, m2, { ...m3, disconnectedPeers: [m1.id, m2.id] }]),
    { kind: 'remove' }
  ],
  'evicts a learner even if the voters are not ready': [view([dead(m1), learner('n')]), { kind: 'evict' }],
  'waits while there is no quorum': [view([target, dead(m2)], { stale: true }), { reason: 'NoQuorum' }],
  'waits after a timeout': [view([target, m2], { stale: true }), { kind: 'wait', reason: 'QuorumUnknown' }],
  'waits while another member is pending':
    [view([target, m2, unstarted('m3')]), { kind: 'wait', reason: 'JoinInProgress' }],
  'waits while the join lock is held':
    [view([target, m2], { lock: lockHeldFor('m3') }), { kind: 'wait', reason: 'JoinInProgress' }],
  'evicts a learner': [view([m1, learner('n')], { lock: lockHeldFor('n') }), { kind: 'evict' }],
  'evicts an unstarted voter': [view([m1, m2, unstarted('n', { isLearner: false })]), { kind: 'evict' }]
}

for (const [title, [cluster, expected]] of Object.entries(cases)) {
  t.test(title, async t => {
    const member = cluster.members.find(({ id }) => id === target.id)!
    t.match(decideRemoval(cluster, member), expected)
  })
}

t.test('a removal must be synced only if the remaining voters are not a quorum of the former cluster', async t => {
  t.same(listVotersToSync(view([m1, target]), target), [m1])
  t.same(listVotersToSync(view([m1, m2, target]), target), [])
  t.same(listVotersToSync(view([m1, m2, dead(target)]), dead(target)), [])
  t.same(listVotersToSync(view([m1, m2, dead(m3), target]), target), [m1, m2])
})

async function startService (t: Test, cluster: FakeCluster, { isK0s = false } = {}): Promise<AdmissionService> {
  const replica = { id: 'r1', address: '', version: '', caFingerprint: '' }
  const admission = await startAdmission(cluster, () => policy, replica, { isK0s })
  t.teardown(async () => {
    const closing = admission.close()
    await cluster.clock.advance(60_000)
    await closing
  })
  return admission
}

t.test('does not remove the leader if another voter dies during the leadership transfer', async t => {
  const base = createFakeCluster([voter('m1', { id: memberId('1') }), voter('m2'), voter('m3')])
  base.appliedIndexes.set(memberId('1'), 1n)
  const moveLeader = async (): Promise<EtcdResult<void>> => {
    base.peerPorts.set(fakeMemberId('m3'), 'unreachable')
    await base.clock.sleep(2_000)
    return fail('ambiguous', 'timed out')
  }
  const cluster = { ...base, membership: { ...base.membership, moveLeader } }
  const admission = await startService(t, cluster)
  let outcome: unknown
  void admission.removeMember(memberId('1'), 'test', 1_000).then(result => { outcome = result })
  await cluster.clock.advance(5_000)
  t.match(outcome, { kind: 'wait', reason: 'MemberDown' })
  t.same(cluster.changes, [])
})

t.test('removes a voter directly and a learner through the reconciler, logging each step once', async t => {
  const cluster = createFakeCluster([voter('m1'), voter('m2')])
  const admission = await startService(t, cluster)
  const remove = async (id: MemberId, timeoutMs = 8_000): Promise<unknown> => {
    let outcome: unknown = 'unresolved'
    void admission.removeMember(id, 'test', timeoutMs).then(result => { outcome = result })
    await cluster.clock.advance(5_000)
    return outcome
  }
  t.equal(await remove(m2.id, 0), undefined, 'an unblocked removal succeeds with a zero timeout')
  const pending = insertLearner(cluster, fakePeerUrl('m3'))
  cluster.removalsToReject = 3
  t.equal(await remove(pending), undefined)
  t.same(cluster.steps, [`removed ${m2.id}`, `adopted ${pending}`, `evicted ${pending}`, `abandoned ${pending}`])
  t.same(cluster.changes, [`remove ${m2.id}`, `remove ${pending}`])
  t.equal(admission.views.latest()?.lock, undefined)
  t.match(await remove(fakeMemberId('m1')), { kind: 'refuse', reason: 'LastVoter' })
})

/** Tries to remove a dead voter and then a live one during a NOSPACE alarm, and returns both outcomes. */
async function removeWhileFull (t: Test, options: { isK0s: boolean }): Promise<unknown[]> {
  const base = createFakeCluster([voter('m1'), voter('m2'), voter('m3')])
  base.peerPorts.set(m3.id, 'unreachable')
  let isFull = false
  const leaseGrant: FakeCluster['store']['leaseGrant'] = async (...args) =>
    isFull ? fail('no-space', 'database space exceeded') : base.store.leaseGrant(...args)
  const cluster = { ...base, store: { ...base.store, leaseGrant } }
  const admission = await startService(t, cluster, options)
  isFull = true
  const outcomes: unknown[] = []
  for (const { id } of [m3, m2]) {
    void admission.removeMember(id, 'test', 60_000).then(result => outcomes.push(result))
    await cluster.clock.advance(5_000)
    base.peerPorts.delete(m3.id)
  }
  return outcomes
}

t.test('fails at once during a NOSPACE alarm, and names a command that can remove a dead voter', async t => {
  const outcomes = await removeWhileFull(t, { isK0s: false })
  t.match(outcomes, [
    { reason: 'Alarm', detail: `etcdctl member remove ${hexId(m3.id)}` },
    { reason: 'Alarm', detail: 'see `lockkeeper status`' }
  ])
})

t.test('advises `k0s etcd leave` during a NOSPACE alarm only on k0s', async t => {
  t.match(await removeWhileFull(t, { isK0s: true }), [{ detail: /k0s etcd leave/ }])
  t.notMatch(await removeWhileFull(t, { isK0s: false }), [{ detail: /k0s/ }])
})
