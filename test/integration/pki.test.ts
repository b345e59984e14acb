/** Tests TLS handshakes with a real etcd, using third-party PKIs. test/long/nodes/pki.test.ts covers complete joins. */
import { join } from 'node:path'
import t from 'tap'
import { createIssuerCheck } from '../../src/api/status/issuer.ts'
import { listClientCertificates, readCredentials } from '../../src/etcd/client/credentials.ts'
import { createEndpoint } from '../../src/etcd/client/endpoint.ts'
import { createEtcdHttpClient } from '../../src/etcd/probe/http-client.ts'
import { isIssuedBy } from '../../src/pki/authority.ts'
import { createCa, issueCertificate, MEMBER_PROFILE, renewalCause } from '../../src/pki/certificates.ts'
import { writePair } from '../../src/pki/files.ts'
import { loadServerPki } from '../../src/pki/trust/server-pki.ts'
import { startCluster } from '../support/etcd.ts'
import type { Teardown } from '../support/etcd.ts'
import { INVALID_SHAPES, startClusterWith, VALID_SHAPES } from '../support/pki-shapes.ts'
import type { PkiShape } from '../support/pki-shapes.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'
import { view, voter } from '../support/views.ts'

const TIMEOUT_MS = 30_000
t.jobs = 3

async function setUp (t: Teardown, shape: PkiShape) {
  const { member, tls, pkiDir } = await startClusterWith(t, shape)
  const { etcdCa, etcdCaFile: caFile } = await loadServerPki(await temporaryDirectory(t), pkiDir, tls.ca)
  const credentials = await readCredentials(tls)
  const cluster = view([voter('m1', { peerUrls: [member.peerUrl], clientUrls: [member.clientUrl] })])
  const clientCredentials = () => credentials.credentials
  const checkIssuer = async (host = '127.0.0.1', certs = listClientCertificates(credentials)) =>
    createIssuerCheck({ caFile, serverCerts: () => certs, clientCredentials })(etcdCa!, cluster, host)
  return { ...credentials, member, ca: etcdCa!, caFile, checkIssuer }
}

for (const [name, shape] of Object.entries(VALID_SHAPES)) {
  t.test(`works with ${name}`, async t => {
    const { member, credentials, ca, checkIssuer } = await setUp(t, shape)
    const endpoint = createEndpoint(member.clientUrl, credentials)
    t.teardown(endpoint.close)
    t.match(await endpoint.unary('Maintenance.Status', {}, { timeoutMs: TIMEOUT_MS }), { ok: true })
    t.equal(await checkIssuer(), undefined)
    t.notMatch(ca.cert, 'PRIVATE KEY', 'the bundle is safe to send to joiners')

    const names = ['127.0.0.1', '::1', 'localhost']
    const leaf = await issueCertificate(ca, { ...MEMBER_PROFILE, names })
    t.ok(isIssuedBy(leaf.cert, ca.cert), 'OpenSSL finds the issuer')
    t.equal(renewalCause(leaf, ca.cert, { names }), undefined)
    const httpClient = createEtcdHttpClient({ ...leaf, ca: credentials.ca })
    t.teardown(httpClient.close)
    t.match(await httpClient.get(member.peerUrl, '/version', TIMEOUT_MS), { status: 200 }, 'etcd accepts the chain')
  })
}

for (const [name, [shape, diagnosis]] of Object.entries(INVALID_SHAPES)) {
  t.test(`diagnoses ${name}`, async t => {
    const { caFile, checkIssuer } = await setUp(t, shape)
    // A probe that times out on a busy machine is inconclusive.
    const error = await until('the check fails', async () => checkIssuer())
    t.match(error, diagnosis)
    t.match(error, caFile)
  })
}

t.test('diagnoses a forbidden peer name, and a server that joiners would not trust', async t => {
  const { checkIssuer } = await setUp(t, VALID_SHAPES['Vault intermediate with name constraints']!)
  t.equal(await checkIssuer('m2.example.com'), undefined)
  for (const host of ['notexample.com', '192.0.2.1']) t.match(await checkIssuer(host), `do not permit ${host}`)
  t.match(await checkIssuer('127.0.0.1', []), '--etcd-peer-cert')
})

t.test('neither of two separate CAs for clients and peers may sign for joiners', async t => {
  async function createPki (name: string) {
    const directory = await temporaryDirectory(t)
    const ca = await createCa(name)
    const leaf = await issueCertificate(ca, { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] })
    const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
    await writePair({ cert: tls.ca, key: join(directory, 'ca.key') }, ca)
    await writePair(tls, leaf)
    return { ca, leaf, tls }
  }
  const [client, peer] = await Promise.all([createPki('server-ca'), createPki('peer-ca')])
  const extraArgs =
    [`--peer-trusted-ca-file=${peer.tls.ca}`, `--peer-cert-file=${peer.tls.cert}`, `--peer-key-file=${peer.tls.key}`]
  const { first } = await startCluster(t, { tls: client.tls, extraArgs })
  const cluster = view([voter('m1', { peerUrls: [first.peerUrl], clientUrls: [first.clientUrl] })])
  const options = { caFile: 'ca.crt', serverCerts: () => [peer.leaf.cert], clientCredentials: () => client.leaf }
  const bundled = { ...peer.ca, cert: peer.ca.cert + client.ca.cert }
  for (const ca of [client.ca, peer.ca, bundled]) {
    const error = await until('the check fails', async () => createIssuerCheck(options)(ca, cluster))
    t.match(error, '"Separate CAs for clients and peers"')
  }
})
