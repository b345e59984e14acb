import t from 'tap'
import type { ReplicaInfo } from '../../../../src/admission/rules/types.ts'
import { listRegisteredUrls, listServerUrls, omitUnsafeUrl } from '../../../../src/api/tokens/servers.ts'
import { createCa, fingerprint } from '../../../../src/pki/certificates.ts'
import { newCa, permitOnly } from '../../../support/foreign-certificates.ts'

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

const stored = { 'external-url': 'https://lb.example', 'max-members': '5' }

t.test('ignores every stored URL if the cluster CA is or issued the CA of etcd', async t => {
  const root = await newCa('root')
  const replicas = [replica('a', root.cert)]
  for (const { cert } of [root, await newCa('etcd', { issuer: root })]) {
    t.same(omitUnsafeUrl(stored, root.cert, cert), { 'max-members': '5' })
    t.same(listRegisteredUrls(replicas, root.cert, cert), [])
  }
  t.same(omitUnsafeUrl(stored, root.cert, etcdCa), stored)
  t.same(listRegisteredUrls(replicas, root.cert, etcdCa), ['https://a'])
})

t.test('ignores a stored external URL for which the server could not issue its certificate', async t => {
  const { cert } = await newCa('root', { extensions: [permitOnly({ dNSName: 'internal' })] })
  t.same(omitUnsafeUrl(stored, cert, etcdCa), { 'max-members': '5' })
})

t.test('ignores a registered address that would inflate tokens', async t => {
  t.same(listRegisteredUrls([replica('a'.repeat(1_000))], ca, etcdCa), [])
})

t.test('ignores a registered address that a joiner could not store', async t => {
  t.same(listRegisteredUrls([replica('a/\u0001'), replica('a/\u2028')], ca, etcdCa), [])
})
