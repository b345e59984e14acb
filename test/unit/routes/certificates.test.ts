import 'reflect-metadata'
import { webcrypto, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import { PemConverter, Pkcs10CertificateRequestGenerator, SubjectAlternativeNameExtension } from '@peculiar/x509'
import type { JsonGeneralName } from '@peculiar/x509'
import t from 'tap'
import { formatMemberToken } from '../../../src/api/tokens/member-secret.ts'
import { memberIdFromHex } from '../../../src/lib/etcd.ts'
import { chainsTo } from '../../../src/pki/authority.ts'
import { createCa, createCsr, issueCertificate, subjectAltNames } from '../../../src/pki/certificates.ts'
import { decodePem } from '../../../src/pki/pem.ts'
import { createTestApp } from '../../support/app.ts'
import type { Teardown } from '../../support/etcd.ts'
import { insertLearner, markStarted } from '../../support/fake-cluster.ts'
import { policy } from '../../support/views.ts'

const SECRET = 'a'.repeat(32)
const VOTER_IP = '198.51.100.1'
const API_IP = '198.51.100.9'
const ca = await createCa('etcd-ca')
const tls = await issueCertificate(ca, { commonName: 'lockkeeper', names: [API_IP, 'api.example'], usages: ['server'] })

interface Scenario {
  /** The joiner listens at its peer URL and passes the reachability challenge. */
  readonly isListening?: boolean
  /** An operator added the member before the join. */
  readonly isPreAdded?: boolean
  /** Applies to signing only, as if it were set after the join. */
  readonly peerCidr?: readonly string[]
  /** The value of the setting `etcd-san`. */
  readonly san?: string
  readonly issuer?: typeof ca
  readonly port?: 'client'
}

/** Admits a joiner to a cluster whose voter is m1.example. */
async function admit (t: Teardown, peerAddress: string, scenario: Scenario = {}) {
  const { isListening = false, isPreAdded = false, peerCidr = [], san = 'unused', issuer = ca, port } = scenario
  const overrides = { tls, cluster: { policy: () => ({ ...policy, peerCidr }), settings: () => ({ 'etcd-san': san }) } }
  const { app, cluster, authorize } = await createTestApp(t, { readEtcdCa: async () => issuer }, overrides)
  cluster.hosts.set('m1.example', VOTER_IP).set('alias.example', VOTER_IP).set('a.example', '198.51.100.2')
  if (isListening) cluster.challenges.set(peerAddress, 'challenge')
  if (isPreAdded) insertLearner(cluster, peerAddress)
  const token = await authorize()
  const joined = await app.inject({
    method: 'POST',
    url: '/v1beta1/etcd/members',
    headers: { ...token, prefer: 'wait=30' },
    payload: { node: 'a', peerAddress, memberSecret: SECRET, challenge: cluster.challenges.get(peerAddress) }
  })
  const { memberId } = joined.json<{ memberId: string }>()
  async function post (request: string, headers = { authorization: `Bearer ${formatMemberToken(memberId, SECRET)}` }) {
    const payload = { request, port }
    const response = await app.inject({ method: 'POST', url: '/v1beta1/certificates', headers, payload })
    return { ...response.json<{ certificate: string, ca: string, reason?: string }>(), status: response.statusCode }
  }
  const sign = async (...names: string[]) => post((await createCsr(names)).request)
  return { cluster, memberId, token, post, sign }
}

async function createRsaCsr (modulusLength: number, ...names: JsonGeneralName[]): Promise<string> {
  const signingAlgorithm = { name: 'RSASSA-PKCS1-v1_5', hash: 'SHA-256' }
  const parameters = { ...signingAlgorithm, modulusLength, publicExponent: Uint8Array.of(1, 0, 1) }
  const keys = await webcrypto.subtle.generateKey(parameters, true, ['sign', 'verify'])
  const extensions = [new SubjectAlternativeNameExtension([{ type: 'dns', value: 'a.example' }, ...names])]
  return (await Pkcs10CertificateRequestGenerator.create({ keys, signingAlgorithm, extensions })).toString('pem')
}

t.test('signs the member\'s names and drops names that belong to other hosts', async t => {
  const { sign, post, token } = await admit(t, 'https://a.example:2380')
  const memberNames = ['a.example', '198.51.100.2', '203.0.113.7', 'localhost', '127.0.0.1', '::1']
  const foreignNames = ['m1.example', VOTER_IP, API_IP, 'lb.example', '*.localhost', '169.254.169.254']
  const signed = await sign(...memberNames, ...foreignNames)
  t.same(subjectAltNames(signed.certificate), memberNames)
  t.equal(signed.ca, ca.cert)
  t.ok(chainsTo(signed.certificate, ca.cert))
  const disguised = ['.', '..', '%0'].map(suffix => ({ type: 'dns', value: `::FFFF:${VOTER_IP}${suffix}` }) as const)
  const mapped = await post(await createRsaCsr(2_048, { type: 'ip', value: '::ffff:c633:6401' }, ...disguised))
  t.same(subjectAltNames(mapped.certificate), ['a.example'], 'the voter\'s IPv4-mapped address is dropped')
  t.match(await post('', token), { status: 403 }, 'a join token cannot request certificates')
})

t.test('uses a fixed common name, since etcd treats it as the user name', async t => {
  const { sign } = await admit(t, 'https://root:2380')
  t.equal(new X509Certificate((await sign('root')).certificate).subject, 'CN=lockkeeper-member')
})

t.test('the certificate for the client port names no user, and has the shared names of no other host', async t => {
  const san = `lb.example,api.example,m1.example,${VOTER_IP}`
  const { sign } = await admit(t, 'https://a.example:2380', { san, port: 'client', issuer: await createCa('dedicated') })
  const { certificate } = await sign('localhost')
  t.equal(new X509Certificate(certificate).subject, 'O=lockkeeper-member')
  t.same(subjectAltNames(certificate), ['a.example', 'localhost', 'lb.example', 'api.example'])
})

t.test('ignores the shared names if the etcd CA also issues the API certificate', async t => {
  const { sign } = await admit(t, 'https://a.example:2380', { san: 'api.example', port: 'client' })
  t.same(subjectAltNames((await sign('localhost')).certificate), ['a.example', 'localhost'])
})

t.test('denies a certificate if the peer URL points at another member\'s host or the server\'s', async t => {
  for (const host of [VOTER_IP, `[::ffff:${VOTER_IP}]`, 'M1.example.', 'alias.example', 'api.example']) {
    const { sign } = await admit(t, `https://${host}:1`)
    t.match(await sign('localhost'), { status: 403, reason: 'CertificateDenied' }, host)
  }
})

t.test('a joiner that passed the challenge may share a host with another member', async t => {
  for (const isPreAdded of [false, true]) {
    const { sign } = await admit(t, `https://${VOTER_IP}:2382`, { isListening: true, isPreAdded })
    t.same(subjectAltNames((await sign(API_IP)).certificate), [VOTER_IP])
  }
})

t.test('a voter can renew its certificate on a host that it shares with a server', async t => {
  const { cluster, memberId, sign } = await admit(t, `https://${API_IP}:2380`)
  markStarted(cluster, memberIdFromHex(memberId)!, 'a')
  while (!cluster.steps.some(step => step.startsWith('promoted'))) await cluster.clock.advance(100)
  t.same(subjectAltNames((await sign(API_IP)).certificate), [API_IP])
})

t.test('does not sign addresses outside --peer-cidr', async t => {
  const peerCidr = ['198.51.100.0/24']
  const inside = await admit(t, 'https://198.51.100.2:2380', { peerCidr })
  const { certificate } = await inside.sign('203.0.113.7', '127.0.0.1')
  t.same(subjectAltNames(certificate), ['198.51.100.2', '127.0.0.1'])
  const outside = await admit(t, 'https://203.0.113.7:2380', { peerCidr })
  t.match(await outside.sign('localhost'), { reason: 'CertificateDenied' })
})

t.test('returns 400 for weak, forged and malformed requests', async t => {
  const { post } = await admit(t, 'https://a.example:2380')
  const forged = decodePem((await createCsr(['a.example'])).request, 'CERTIFICATE REQUEST')[0]!
  forged.write('b', forged.indexOf('a.example'))
  const wrap = (content: Buffer): string => PemConverter.encode(new Uint8Array(content), 'CERTIFICATE REQUEST')
  const backtracking = `-----BEGIN A-----\n${' a: b\n'.repeat(60)}`
  for (const [name, request] of Object.entries({
    'RSA-512': await createRsaCsr(512),
    'RSA-1024': await createRsaCsr(1_024),
    'modified after signing': wrap(forged),
    'a certificate': ca.cert,
    'PEM headers that cause exponential backtracking': backtracking,
    'the same headers, encoded within a valid block': wrap(Buffer.from(backtracking))
  })) t.match(await post(request), { status: 400, reason: 'BadRequest' }, name)
})

t.test('signs the member\'s host name only if it is its own name or resolves to its own address', async t => {
  const { cluster, sign } = await admit(t, 'https://198.51.100.2:2380')
  cluster.hosts.set('elsewhere', '198.51.100.77')
  const { resolveHost } = cluster
  cluster.resolveHost = async host => cluster.hosts.has(host) || isIP(host) !== 0 ? resolveHost(host) : []
  const isSigned = async (name: string) => subjectAltNames((await sign(name)).certificate).includes(name)
  for (const name of ['a', 'a.example']) t.ok(await isSigned(name), name)
  for (const name of ['b', 'elsewhere', 'alias.example', 'api.example']) t.notOk(await isSigned(name), name)
})
