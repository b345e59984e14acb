import t from 'tap'
import { beginRestart } from '../../../../src/admission/maintenance.ts'
import {
  classifyBlocker, extendWait, limitInstallerWait, limitUnitWait, NO_WAIT
} from '../../../../src/admission/rules/restart.ts'
import type { RestartWait } from '../../../../src/admission/rules/restart.ts'
import { mustWait } from '../../../../src/admission/rules/types.ts'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import type { RetryableReason } from '../../../../src/lib/reasons.ts'
import { setUp } from '../../support/admission.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'
import { inMaintenance, learner, lockHeldFor, policy, restarting, view, voter } from '../../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const three = [m1, m2, m3]
const TURN_TIMEOUT_MS = 600_000
const AFTER_TURN = extendWait(NO_WAIT, 'restart', 1)

type Case = readonly [RetryableReason, ClusterView | undefined, RestartWait, limitMs: number]
const cases: Record<string, Case> = {
  'another restart': ['MaintenanceInProgress', view(three, restarting(m2)), NO_WAIT, Infinity],
  'an operator\'s turn': ['MaintenanceInProgress', view(three, inMaintenance(m2)), NO_WAIT, TURN_TIMEOUT_MS],
  'a join': ['JoinInProgress', view([...three, learner('m4')], { lock: lockHeldFor('m4') }), NO_WAIT, Infinity],
  'a lost race for the join lock': ['JoinInProgress', view(three), NO_WAIT, Infinity],
  'a join that no server completes': ['JoinInProgress', view([...three, learner('m4')]), NO_WAIT, 30_000],
  'a defragmentation': ['Defragmenting', view(three, { lock: lockHeldFor('m2') }), NO_WAIT, Infinity],
  'a voter that is down': ['MemberDown', view(three), NO_WAIT, 30_000],
  'a timeout': ['QuorumUnknown', view(three), NO_WAIT, 30_000],
  'a busy etcd': ['EtcdBusy', view(three), NO_WAIT, 30_000],
  'no leader': ['NoQuorum', view(three), NO_WAIT, 3_000],
  'no leader, after another turn': ['NoQuorum', view(three), AFTER_TURN, 30_000],
  'no connection': ['EtcdUnreachable', undefined, NO_WAIT, 3_000],
  'no access': ['EtcdPermissionDenied', undefined, AFTER_TURN, 0],
  'an alarm': ['Alarm', view(three), AFTER_TURN, 0]
}

for (const [name, [reason, cluster, wait, limitMs]] of Object.entries(cases)) {
  t.test(`a restart under systemd meets ${name}`, async t => {
    t.equal(limitUnitWait(TURN_TIMEOUT_MS, wait)[classifyBlocker(mustWait(reason, ''), cluster)], limitMs)
  })
}

t.test('an installer waits for every turn, and longer for a degraded cluster after one', async t => {
  const limits = { restart: Infinity, operator: Infinity, change: Infinity, outage: 30_000, lasting: 0 }
  t.strictSame(limitInstallerWait(NO_WAIT), { ...limits, degraded: 3_000 })
  t.strictSame(limitInstallerWait(AFTER_TURN), { ...limits, degraded: 30_000 })
})

t.test('the time spent on an operator\'s turn adds up', async t => {
  t.equal(extendWait(extendWait(NO_WAIT, 'operator', 7_000), 'operator', 5_000).spentMs.operator, 12_000)
})

t.test('only a turn gives a degraded cluster new time', async t => {
  const degraded = extendWait(NO_WAIT, 'degraded', 20_000)
  t.equal(extendWait(extendWait(degraded, 'change', 7_000), 'degraded', 5_000).spentMs.degraded, 25_000)
  t.equal(extendWait(extendWait(degraded, 'operator', 1), 'degraded', 5_000).spentMs.degraded, 5_000)
})

t.test('restarts that contend for the join lock beside a stalled voter all give up', async t => {
  const cluster = createFakeCluster(three)
  const { views } = await setUp(t, { cluster })
  cluster.partitioned.add(m3.id)
  const context = { deps: cluster, views, policy: () => policy, replicaId: 'test' }
  const reasons: string[] = []
  for (const { id: memberId } of [m1, m2]) {
    const request = { memberId, user: 'root', reason: 'reboot', allowOutage: false }
    void beginRestart(context, request, wait => limitUnitWait(TURN_TIMEOUT_MS, wait), { timeoutMs: Infinity })
      .then(({ result }) => reasons.push('reason' in result ? result.reason : result.kind))
  }
  await cluster.clock.advance(29_000)
  t.same(reasons, [])
  await cluster.clock.advance(60_000)
  t.same(reasons, ['MemberDown', 'MemberDown'])
})
