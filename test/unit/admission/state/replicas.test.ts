import t from 'tap'
import { registerReplica } from '../../../../src/admission/state/replicas.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'
import { view, voter } from '../../../support/views.ts'

t.test('reports again after an outage, even if its previous lease never expires', async t => {
  const cluster = createFakeCluster([voter('m1')])
  const registration = registerReplica(cluster, { id: 'r', address: 'https://r', version: '1', caFingerprint: 'f' })
  t.teardown(registration.close)
  await cluster.clock.advance(1_000)
  cluster.store.injectFaults(() => ({ failure: { kind: 'no-quorum', message: 'etcdserver: no leader' } }))
  await cluster.clock.advance(60_000)
  cluster.store.injectFaults(undefined)
  await cluster.clock.advance(5_000)

  await registration.publishReport({ protection: 'Verified' }, view([voter('m1')]))
  t.match(cluster.store.keys(), [{ key: 'replicas/r', value: 'Verified' }])
})
