import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import type { ObservedMember } from '../../../../src/admission/rules/types.ts'
import {
  checkClientUrls, checkEndpoints, diagnoseAccessFlags, diagnosePlainPeers
} from '../../../../src/cli/doctor/access.ts'
import { checkJoinUrls, probeServer } from '../../../../src/cli/doctor/join-api.ts'
import { completeAccessFlags } from '../../../../src/etcd/access-flags.ts'
import type { MemberAccessFlags } from '../../../../src/etcd/access-flags.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { parseFlags } from '../../../../src/etcd/flags.ts'
import { createCa, fingerprint, issueCertificate } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { temporaryDirectory } from '../../../support/server.ts'
import { dead, view, voter } from '../../../support/views.ts'

/** Linux connects this address to the local host, but it is not a loopback address. */
const HOST = '0.0.0.0'
const CLOSED_URL = `https://${HOST}:1`
const ca = await createCa('cluster')
const node = { standalone: true, overrides: {}, memberDir: undefined, readServerCa: async () => ca.cert }
const context = { node, server: undefined, credentials: {} }

async function serve (t: Test, issuer: CertifiedKey, name = 'lockkeeper'): Promise<string> {
  const pair = await issueCertificate(issuer, { commonName: name, names: [HOST], usages: ['server'] })
  const server = createServer(pair, (_request, response) => response.setHeader('server', name).end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => { server.close() })
  return `https://${HOST}:${(server.address() as AddressInfo).port}`
}

t.test('a running voter whose client port is closed is reported', async t => {
  const at = (...clientUrls: string[]): ObservedMember => voter('m1', { clientUrls, status: undefined })
  const cases: Record<string, [ObservedMember, string[]]> = {
    'closed': [at(CLOSED_URL), ['ClientUrlUnreachable']],
    'one of two is open': [at(CLOSED_URL, await serve(t, ca)), []],
    'it serves only on loopback': [at('https://127.0.0.1:1'), []],
    'it is down': [dead(at(CLOSED_URL)), []]
  }
  for (const [name, [member, codes]] of Object.entries(cases)) {
    t.same((await checkClientUrls(view([member]))).map(({ code }) => code), codes, name)
  }
})

t.test('an endpoint is reported if it neither responds nor belongs to a member', async t => {
  const memberUrl = 'https://10.0.0.1:2379'
  const otherUrl = 'https://10.0.0.2:2379'
  const status = { ok: true, value: {} }
  const timeout = { ok: false, failure: { kind: 'ambiguous', message: 'timed out' } }
  const endpointAt = (url: string, result: object) => ({ url, unary: (async () => result) as Endpoint['unary'] })
  const cases: Record<string, [string, object, string[]]> = {
    'silent, and unknown': [otherUrl, timeout, ['CheckIncomplete']],
    'a member that is down': [memberUrl, timeout, []],
    'a proxy, or another name of a member': [otherUrl, status, []]
  }
  for (const [name, [url, result, codes]] of Object.entries(cases)) {
    const endpoints = [endpointAt(memberUrl, status), endpointAt(url, result)]
    const findings = await checkEndpoints(endpoints, view([voter('m1', { clientUrls: [memberUrl] })]))
    t.same(findings.map(({ code }) => code), codes, name)
  }
  const onlyEndpoint = endpointAt(otherUrl, timeout)
  t.same(await checkEndpoints([onlyEndpoint], view([voter('m1')])), [], 'a single endpoint has answered already')
})

t.test('the external URL is verified as a joiner would verify it', async t => {
  const cases: Record<string, [string, string[]]> = {
    'a server': [await serve(t, ca), []],
    'a load balancer that terminates TLS': [await serve(t, await createCa('public')), ['error']],
    'another service': [await serve(t, ca, 'nginx'), ['error']],
    'nothing that this host can reach': [CLOSED_URL, ['warning']]
  }
  for (const [name, [url, severities]] of Object.entries(cases)) {
    const findings = await checkJoinUrls(context, view([voter('m1')], { settings: { 'external-url': url } }))
    t.same(findings.map(({ severity }) => severity), severities, name)
  }
})

t.test('an attached server that works only gets a warning for what is in front of it', async t => {
  const caFile = join(await temporaryDirectory(t), 'ca.crt')
  await writeFile(caFile, ca.cert)
  const [own, foreign] = [await serve(t, ca), await serve(t, await createCa('public'))]
  const probe = async (url: string, localUrl: string, isExternal = true): Promise<string> => {
    const overrides = isExternal ? { 'external-url': url } : {}
    const api = await probeServer({ url, localUrl, caFile, overrides, standalone: false, etcd: { endpoints: [] } })
    return api.ok ? api.warning?.severity ?? 'ok' : 'error'
  }
  t.equal(await probe(own, own), 'ok')
  t.equal(await probe(CLOSED_URL, own), 'warning', 'a load balancer without hairpinning')
  t.equal(await probe(foreign, own), 'warning', 'a proxy that terminates TLS')
  t.equal(await probe(CLOSED_URL, CLOSED_URL), 'error', 'a stopped server')
  t.equal(await probe(CLOSED_URL, foreign), 'error', 'a server with a certificate from another CA')
  t.equal(await probe(CLOSED_URL, own, false), 'error', 'the host\'s own address')
  t.equal(await probe('https://127.0.0.1:1', own), 'error', 'a certificate without the balancer\'s name')
  t.equal(await probe(own.replace(HOST, '127.0.0.1'), own), 'error', 'the same, seen through the balancer')
})

t.test('the server of another node is tried, unless that node is down', async t => {
  const member = voter('m1', { peerUrls: [`https://${HOST}:2380`] })
  const replicas = [{ id: 'r', version: '0.1.0', address: CLOSED_URL, caFingerprint: fingerprint(ca.cert) }]
  t.match(await checkJoinUrls(context, view([member], { replicas })), [{ code: 'JoinApiUnreachable' }])
  t.same(await checkJoinUrls(context, view([dead(member)], { replicas })), [])
})

t.test('reports each access flag in which voters are known to differ', async t => {
  const member = (name: string, ...args: string[]): MemberAccessFlags =>
    ({ member: name, flags: completeAccessFlags(parseFlags(args)), isRecorded: false, isCurrent: true })
  const tls = ['--listen-client-urls=https://10.0.0.1:2379', '--cert-file=c']
  const [plain, costly] = [member('m1'), member('m2', '--bcrypt-cost=12')]
  const hidden = { ...member('m3'), flags: {} }
  const cost = 'bcrypt-cost: m1 has 10, m2 has 12'
  const cases: Record<string, [MemberAccessFlags[], string[]]> = {
    'an explicit default': [[plain, member('m2', '--bcrypt-cost=10')], []],
    'a list in another order': [[member('m1', '--cors=a,b'), member('m2', '--cors=b,a')], []],
    'other paths': [[member('m1', ...tls, '--client-crl-file=a'), member('m2', ...tls, '--client-crl-file=b')], []],
    'a flag without effect': [[plain, member('m2', '--client-crl-file=a')], []],
    'unknown flags': [[costly, hidden], []],
    'an outdated record': [[plain, { ...costly, isCurrent: false }], []],
    'a difference beside unknown flags': [[plain, costly, hidden], [cost]],
    'two differences': [
      [member('m1', '--auth-token-ttl=9'), costly], ['auth-token-ttl: m1 has 9, m2 has 300', cost]
    ]
  }
  for (const [name, [members, differences]] of Object.entries(cases)) {
    const expected = differences.map(text => ['AccessFlagsDiffer', 'warning', `The voters differ in --${text}.`])
    t.same(diagnoseAccessFlags(members).map(({ code, severity, message }) => [code, severity, message]), expected, name)
  }
})

t.test('reports a plain peer URL only if another uses TLS', async t => {
  const diagnose = (...schemes: string[]): object[] => diagnosePlainPeers({
    members: schemes.map((scheme, index) => voter(`m${index + 1}`, { peerUrls: [`${scheme}://m${index + 1}:2380`] }))
  })
  t.match(diagnose('https', 'http'), { length: 1, 0: { code: 'PeerUrlWithoutTls', severity: 'error', message: 'm2:' } })
  t.same([...diagnose('http', 'http'), ...diagnose('https', 'https')], [])
})
