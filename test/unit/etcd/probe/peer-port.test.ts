import t from 'tap'
import { once } from 'node:events'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import { createEtcdHttpClient } from '../../../../src/etcd/probe/peer-port.ts'
import { createCa, issueCertificate } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'

const [ca, otherCa] = await Promise.all([createCa('etcd'), createCa('another')])

async function certificate (from: CertifiedKey, name: string, date?: Date): Promise<CertifiedKey> {
  return issueCertificate(from, { commonName: 'm1', names: [name], usages: ['server'] }, date)
}

t.test('a peer port tells whether the other members would take its certificate, and once it is renewed', async t => {
  const server = https.createServer({ ...await certificate(ca, 'm1.example') }, (_request, response) => {
    response.setHeader('x-etcd-cluster-id', 'no number').end('{}')
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const peerPorts = createEtcdHttpClient({ ca: ca.cert })
  t.teardown(() => {
    peerPorts.close()
    server.close()
  })
  const { port } = server.address() as AddressInfo
  const ask = async (): ReturnType<typeof peerPorts.get> =>
    peerPorts.get(`https://127.0.0.1:${port}`, '/version', 60_000)
  t.match(await ask(), { tlsError: /^does not name 127\.0\.0\.1/, clusterId: '' })
  const long = 10 * 365 * 24 * 3_600_000
  const nameless = await issueCertificate(ca, { commonName: '127.0.0.1', names: [], usages: ['server'] })
  const forClients = await issueCertificate(ca, { commonName: 'm1', names: ['127.0.0.1'], usages: ['client'] })
  const renewals = [
    [nameless, /does not name/],
    [forClients, /not for servers/],
    [await certificate(otherCa, '127.0.0.1'), /another CA/],
    [await certificate(ca, '127.0.0.1', new Date(Date.now() - long)), /has expired/],
    [await certificate(ca, '127.0.0.1', new Date(Date.now() + long)), /not valid yet/]
  ] as const
  for (const [renewed, distrust] of renewals) {
    server.setSecureContext(renewed)
    t.match(await ask(), { tlsError: distrust })
  }
  server.setSecureContext(await certificate(ca, '127.0.0.1'))
  t.match(await ask(), { tlsError: undefined })
})
