import { once } from 'node:events'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { createEtcdHttpClient } from '../../../../src/etcd/probe/http-client.ts'
import { createCa, issueCertificate } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'

const [ca, otherCa] = await Promise.all([createCa('etcd'), createCa('another')])

async function issueServerCert (issuer: CertifiedKey, name: string, issuedAt?: Date): Promise<CertifiedKey> {
  return issueCertificate(issuer, { commonName: 'm1', names: [name], usages: ['server'] }, issuedAt)
}

t.test('reports each kind of invalid peer certificate, and clears the error after renewal', async t => {
  const server = https.createServer({ ...await issueServerCert(ca, 'm1.example') }, (_request, response) => {
    response.setHeader('x-etcd-cluster-id', 'not-hex').end('{}')
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const httpClient = createEtcdHttpClient({ ca: ca.cert })
  t.teardown(() => {
    httpClient.close()
    server.close()
  })
  const { port } = server.address() as AddressInfo
  const getVersion = async (): ReturnType<typeof httpClient.get> =>
    httpClient.get(`https://127.0.0.1:${port}`, '/version', 60_000)
  t.match(await getVersion(), { tlsError: /not valid for 127\.0\.0\.1/, clusterId: '' })
  const tenYearsMs = 10 * 365 * 24 * 3_600_000
  const withoutSans = await issueCertificate(ca, { commonName: '127.0.0.1', names: [], usages: ['server'] })
  const clientOnly = await issueCertificate(ca, { commonName: 'm1', names: ['127.0.0.1'], usages: ['client'] })
  const cases = [
    [withoutSans, /not valid for 127\.0\.0\.1/],
    [clientOnly, /serverAuth/],
    [await issueServerCert(ca, '127.0.0.1', new Date(Date.now() - tenYearsMs)), /has expired/],
    [await issueServerCert(ca, '127.0.0.1', new Date(Date.now() + tenYearsMs)), /not yet valid/]
  ] as const
  for (const [keyPair, tlsError] of cases) {
    server.setSecureContext(keyPair)
    t.match(await getVersion(), { tlsError, hasUnknownCa: false })
  }
  server.setSecureContext(await issueServerCert(otherCa, '127.0.0.1'))
  t.match(await getVersion(), { tlsError: /unknown CA/, hasUnknownCa: true })
  server.setSecureContext(await issueServerCert(ca, '127.0.0.1'))
  t.match(await getVersion(), { tlsError: undefined, hasUnknownCa: false })
})

t.test('reuses the connection to a trusted peer', async t => {
  const server = https.createServer({ ...await issueServerCert(ca, '127.0.0.1') }, (_request, response) => {
    response.end('{}')
  }).listen(0, '127.0.0.1')
  let handshakes = 0
  server.on('secureConnection', () => { handshakes++ })
  await once(server, 'listening')
  const httpClient = createEtcdHttpClient({ ca: ca.cert })
  t.teardown(() => {
    httpClient.close()
    server.close()
  })
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`
  for (let round = 0; round < 3; round++) {
    const responses = await Promise.all([1, 2, 3].map(async () => httpClient.get(url, '/version', 60_000)))
    for (const response of responses) t.match(response, { status: 200, tlsError: undefined })
  }
  t.equal(handshakes, 2, 'one handshake for each connection in the pool')
})
