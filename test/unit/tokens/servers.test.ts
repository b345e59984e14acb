import t from 'tap'
import type { ReplicaInfo } from '../../../src/admission/rules/types.ts'
import { createCa, fingerprint } from '../../../src/pki/certificates.ts'
import { listServerUrls } from '../../../src/tokens/servers.ts'

const [{ cert: ca }, { cert: etcdCa }] = [await createCa('api'), await createCa('etcd')]
const replica = (host: string, issuer = ca): ReplicaInfo =>
  ({ id: host, address: `https://${host}`, version: '', caFingerprint: fingerprint(issuer) })
const sources = { externalUrl: undefined, localUrls: ['https://b'], ca, etcdCa }

t.test('lists the load balancer, the local server, and then the other servers that share the CA', async t => {
  const replicas = [replica('a'), replica('b'), replica('c', etcdCa), replica('127.0.0.1')]
  t.same(listServerUrls({ ...sources, replicas, externalUrl: 'https://lb' }), ['https://lb', 'https://b', 'https://a'])
})

t.test('lists a local server that is down last, because k0s tries only the first', async t => {
  t.same(listServerUrls({ ...sources, replicas: [replica('a')] }), ['https://a', 'https://b'])
})

t.test('ignores registered servers if a member certificate could pass for a server', async t => {
  t.same(listServerUrls({ ...sources, etcdCa: etcdCa + ca, replicas: [replica('a')] }), ['https://b'])
})
