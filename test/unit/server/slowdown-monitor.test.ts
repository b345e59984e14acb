import t from 'tap'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import { startAdmission } from '../../../src/admission/start.ts'
import { listPublishedSlowdowns } from '../../../src/api/status/slowdowns.ts'
import { monitorSlowdowns } from '../../../src/server/slowdown-monitor.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { voter } from '../../support/views.ts'

t.test('a server publishes a slow disk, logs it once, and withdraws it a minute after it has recovered', async t => {
  const member = voter('m1')
  const cluster = createFakeCluster([member])
  let counters = { walFsyncs: 0, walFsyncSeconds: 0, commits: 0, commitSeconds: 0, slowApplies: 0, leaderChanges: 0 }
  let fsyncSeconds = 0.4
  cluster.prober.probe = async () => {
    const { walFsyncs, walFsyncSeconds } = counters
    counters = { ...counters, walFsyncs: walFsyncs + 1, walFsyncSeconds: walFsyncSeconds + fsyncSeconds }
    return new Map([[member.id, { status: undefined, peer: 'member', counters }]])
  }
  const replica = { id: 'r', address: 'https://r', version: '1', caFingerprint: 'f' }
  const admission = await startAdmission(cluster, () => DEFAULT_POLICY, replica)
  t.teardown(admission.close)
  monitorSlowdowns(admission, cluster.logger)
  await cluster.clock.advance(1_000)
  await admission.publishReport({ protection: 'Verified' })

  await cluster.clock.advance(30_000)
  t.has(listPublishedSlowdowns(admission.views.latest()!), [{ cause: 'wal-fsync', memberId: member.id, value: 400 }])
  t.has(admission.views.latest()?.replicas, [{ protection: 'Verified' }], 'the rest of the report is kept')
  t.same(cluster.warnings.map(({ reason }) => reason), ['DiskSlow'])

  fsyncSeconds = 0.001
  await cluster.clock.advance(75_000)
  t.strictSame(admission.views.latest()?.replicas, [{ ...replica, protection: 'Verified' }])
})
