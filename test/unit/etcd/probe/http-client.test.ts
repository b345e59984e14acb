import { once } from 'node:events'
import http from 'node:http'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import {
  createEtcdHttpClient, fetchPeerMembers, fetchUnverifiedMembers
} from '../../../../src/etcd/probe/http-client.ts'
import { findRunningClusters } from '../../../../src/member/etcd/clusters.ts'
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
  t.match(await getVersion(), { tlsError: /not valid for 127\.0\.0\.1/, unverified: { clusterId: '' } })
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
    t.match(await getVersion(), { isVerified: false, tlsError, hasUnknownCa: false })
  }
  server.setSecureContext(await issueServerCert(otherCa, '127.0.0.1'))
  t.match(await getVersion(), { tlsError: /unknown CA/, hasUnknownCa: true })
  server.setSecureContext(await issueServerCert(ca, '127.0.0.1'))
  t.match(await getVersion(), { isVerified: true, text: '{}' })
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
    for (const response of responses) t.match(response, { status: 200, isVerified: true })
  }
  t.equal(handshakes, 3, 'one handshake for each concurrent request')
})

/** Serves an empty member list, and echoes the request's X-Cluster header as the cluster ID. */
async function serveMembers (t: Test, keyPair: CertifiedKey | undefined): Promise<string> {
  const server = keyPair === undefined ? http.createServer() : https.createServer({ ...keyPair })
  server.on('request', ({ headers }: http.IncomingMessage, response: http.ServerResponse) => {
    response.setHeader('x-etcd-cluster-id', headers['x-cluster'] ?? 'a').end('[]')
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => { server.close().closeAllConnections() })
  return `${keyPair === undefined ? 'http' : 'https'}://127.0.0.1:${(server.address() as AddressInfo).port}`
}

const client = createEtcdHttpClient({ ca: ca.cert })
const longAgo = new Date(Date.now() - 10 * 365 * 24 * 3_600_000)

t.test('only a verified server counts as a member or as a running cluster', async t => {
  const report = { clusterId: 'a', members: [] }
  const servers = {
    'plain HTTP': undefined,
    'unknown CA': await issueServerCert(otherCa, '127.0.0.1'),
    'expired': await issueServerCert(ca, '127.0.0.1', longAgo),
    'expired, from an unknown CA': await issueServerCert(otherCa, '127.0.0.1', longAgo),
    'another host': await issueServerCert(ca, 'm1.example')
  }
  for (const [name, keyPair] of Object.entries(servers)) {
    const url = await serveMembers(t, keyPair)
    t.equal(await fetchPeerMembers(client, url, 60_000), undefined, name)
    t.same(await findRunningClusters(client, [url]), [], name)
    t.same(await fetchUnverifiedMembers(client, url, 60_000), report, name)
  }
  const url = await serveMembers(t, await issueServerCert(ca, '127.0.0.1'))
  t.same(await fetchPeerMembers(client, url, 60_000), report)
  t.same(await fetchUnverifiedMembers(client, url, 60_000), report)
})

t.test('expiry does not hide an unknown CA', async t => {
  const url = await serveMembers(t, await issueServerCert(otherCa, '127.0.0.1', longAgo))
  t.match(await client.get(url, '/', 60_000), { tlsError: /unknown CA/, hasUnknownCa: true })
})

t.test('sends request headers', async t => {
  const url = await serveMembers(t, await issueServerCert(ca, '127.0.0.1'))
  t.match(await client.get(url, '/', 60_000, { headers: { 'X-Cluster': 'b' } }), { clusterId: 'b' })
})
