import t from 'tap'
import { compareClusters } from '../../../src/etcd/cluster-identity.ts'
import type { ClusterIdentity, ClusterMatch } from '../../../src/etcd/cluster-identity.ts'
import { createCa } from '../../../src/pki/certificates.ts'

t.test('two identities are compared by what both show, in either order', async t => {
  const [{ cert: etcdCa }, { cert: otherCa }] = await Promise.all([createCa('own'), createCa('other')])
  const own = { clusterId: 'a', memberIds: ['1', '2'], etcdCa }
  const cases: Record<string, [ClusterIdentity, ClusterMatch]> = {
    'silence': [{}, 'unknown'],
    'only the same CA': [{ etcdCa }, 'unknown'],
    'only the same ID': [{ clusterId: 'a' }, 'same'],
    'a common member': [{ clusterId: 'a', memberIds: ['2', '3'] }, 'same'],
    'another cluster with the same CA': [{ ...own, clusterId: 'b' }, 'other'],
    'a re-created etcd': [{ clusterId: 'a', memberIds: ['3'] }, 'unlisted'],
    'a re-created etcd with a new CA': [{ ...own, etcdCa: otherCa }, 'other']
  }
  for (const [name, [identity, match]] of Object.entries(cases)) {
    t.same([compareClusters(own, identity), compareClusters(identity, own)], [match, match], name)
  }
})
