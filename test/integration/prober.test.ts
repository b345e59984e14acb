/** Probes real listeners. The simulation trusts the probes, so only this shows what they take for a member. */
import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import type { ServerOptions } from 'node:https'
import { createServer as createTcpServer } from 'node:net'
import type { AddressInfo, Server, Socket } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { observe, toObservedMembers } from '../../src/admission/rules/observe.ts'
import { isExemptFromProof } from '../../src/admission/rules/proof.ts'
import { areDisconnected } from '../../src/admission/rules/quorum.ts'
import type { ObservedMember, PeerPortState } from '../../src/admission/rules/types.ts'
import { connectEtcd } from '../../src/etcd/connect.ts'
import type { EtcdConnection, EtcdOptions } from '../../src/etcd/connect.ts'
import type { Member, MemberList } from '../../src/lib/etcd.ts'
import { createCa, issueCertificate, MEMBER_PROFILE } from '../../src/pki/certificates.ts'
import { writePair, writePublic } from '../../src/pki/files.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { startProxy } from '../support/proxy.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

/** Long enough for a busy machine. Only silence waits for a timeout, and it gets a short one. */
const TIMEOUT_MS = 60_000
const SILENCE_TIMEOUT_MS = 200
/** A privileged port, which no other test can bind. */
const CLOSED_URL = 'http://127.0.0.1:1'
const ETCD_VERSION = '{"etcdserver":"3.6.17","etcdcluster":"3.6.0"}'
const PROFILE = { ...MEMBER_PROFILE, names: ['127.0.0.1', 'localhost'] }

async function listen (t: Test, server: Server, scheme = 'http'): Promise<string> {
  const sockets: Socket[] = []
  server.on('connection', socket => sockets.push(socket.on('error', () => undefined)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function serve (t: Test, status: number, body: string): Promise<string> {
  return listen(t, createHttpServer((_request, response) => response.writeHead(status).end(body)))
}

async function serveTls (t: Test, keyPair: ServerOptions): Promise<string> {
  return listen(t, createHttpsServer(keyPair, (_request, response) => response.end()), 'https')
}

async function listenAndHangUp (t: Test, scheme?: string): Promise<string> {
  return listen(t, createTcpServer(socket => socket.destroy()), scheme)
}

async function connect (
  t: Test, endpoint: string, options: Partial<EtcdOptions> = {}
): Promise<EtcdConnection & MemberList> {
  const defaults = { expected: 'private', endpoints: [endpoint], credentials: {}, peerCredentials: {} } as const
  const etcd = connectEtcd({ ...defaults, ...options })
  t.teardown(etcd.close)
  const list = await until('etcd lists its members', async () => {
    const result = await etcd.membership.readLocal({ timeoutMs: TIMEOUT_MS })
    return result.ok && result.value.members.every(({ name }) => name !== '') ? result.value : undefined
  })
  return { ...etcd, ...list }
}

/** Probes the members as a server would that has seen nothing else of the cluster. */
async function probe (
  { prober, clusterId }: EtcdConnection & MemberList, members: readonly Member[], timeoutMs = TIMEOUT_MS
): Promise<ObservedMember[]> {
  const probes = await prober.probe({ clusterId, members }, timeoutMs, 'strict')
  return toObservedMembers(members, observe(new Map(), members, probes, 0), 0)
}

const directory = await temporaryDirectory(t)
const tls = { ca: join(directory, 'ca.crt'), cert: join(directory, 'etcd.crt'), key: join(directory, 'etcd.key') }
const ca = await createCa('etcd-ca')
const leaf = await issueCertificate(ca, PROFILE)
const untrustedLeaf = await issueCertificate(await createCa('another-ca'), PROFILE)
await writePublic(tls.ca, ca.cert)
await writePair(tls, leaf)
const credentials = { ca: Buffer.from(ca.cert), cert: Buffer.from(leaf.cert), key: Buffer.from(leaf.key) }

const metricsUrl = await freeUrl()
const [{ first: plain }, { first: secure }, { first: foreign }] = await Promise.all([
  startCluster(t, { extraArgs: [`--listen-metrics-urls=${metricsUrl}`] }), startCluster(t, { tls }), startCluster(t)
])

t.test('a peer URL counts only if it leads to a peer port of this cluster, or rejects our certificate', async t => {
  const etcd = await connect(t, plain.clientUrl)
  const member = { ...etcd.members[0]!, localUrl: undefined }
  await until('the cluster has its version', async () => (await probe(etcd, [member]))[0]?.peer === 'member')
  const cases: Record<string, readonly [url: string, PeerPortState, counts: boolean]> = {
    'its peer port': [plain.peerUrl, 'member', true],
    'a forwarder to its peer port': [(await startProxy(t, plain.peerUrl)).url, 'member', true],
    'a port that rejects our certificate': [secure.peerUrl, 'unidentified', true],
    'its client port': [plain.clientUrl, 'other-service', false],
    'its metrics port': [metricsUrl, 'other-service', false],
    'the peer port of another cluster': [foreign.peerUrl, 'foreign', false],
    'the client port of another cluster': [foreign.clientUrl, 'other-service', false],
    'a web server': [await serve(t, 404, 'not found'), 'other-service', false],
    'a web server with TLS': [await serveTls(t, untrustedLeaf), 'other-service', false],
    'a proxy without a backend': [await serve(t, 502, ''), 'other-service', false],
    'a server that returns etcd\'s version for any path': [await serve(t, 200, ETCD_VERSION), 'other-service', false],
    'a server that returns a list without a cluster ID': [await serve(t, 200, '[]'), 'other-service', false],
    'an SSH server': [await listen(t, createTcpServer(socket => socket.end('SSH-2.0-x\r\n'))), 'unreachable', false],
    'a server that hangs up': [await listenAndHangUp(t), 'unreachable', false],
    'its peer port, with the wrong scheme': [plain.peerUrl.replace('http:', 'https:'), 'unreachable', false],
    'a closed port': [CLOSED_URL, 'unreachable', false]
  }
  for (const [name, [url, peer, counts]] of Object.entries(cases)) {
    const target = { ...member, peerUrls: [url] }
    const [withoutStatus] = await probe(etcd, [{ ...target, clientUrls: [] }])
    t.has(withoutStatus, { peer, ready: counts, alive: counts }, `${name}, without a Status`)
    // A Status makes up for silence if no peer port responds at all, because this host may be behind a firewall.
    const [withStatus] = await probe(etcd, [target])
    t.has(withStatus, { peer, ready: counts || peer === 'unreachable', alive: true }, `${name}, with a Status`)
    t.not(await etcd.prober.hasLease(target, '1', TIMEOUT_MS), true, `${name} confirms no unknown lease`)
  }

  const silent = { ...member, clientUrls: [], peerUrls: [await listen(t, createTcpServer())] }
  t.has(await probe(etcd, [silent], SILENCE_TIMEOUT_MS), [{ peer: 'unreachable', ready: false }], 'silence')

  const lease = await etcd.store.leaseGrant(10 * TIMEOUT_MS, { timeoutMs: TIMEOUT_MS })
  t.equal(lease.ok && await etcd.prober.hasLease(member, lease.value, TIMEOUT_MS), true, 'the leader confirms a lease')
})

t.test('a client port with TLS is no peer port, whether or not it accepts our peer certificate', async t => {
  for (const peerCredentials of [credentials, { ca: ca.cert }]) {
    const etcd = await connect(t, secure.clientUrl, { credentials, peerCredentials })
    const member = etcd.members[0]!
    t.has(await probe(etcd, [member]), [{ ready: true }])
    t.has(await probe(etcd, [{ ...member, peerUrls: [secure.clientUrl] }]), [{ peer: 'other-service', ready: false }])
  }
})

t.test('a peer port that is also advertised to clients by mistake still counts', async t => {
  const etcd = await connect(t, secure.clientUrl, { credentials, peerCredentials: { ca: ca.cert } })
  const member = { ...etcd.members[0]!, localUrl: undefined, clientUrls: [secure.peerUrl] }
  t.has(await probe(etcd, [member]), [{ peer: 'unidentified', ready: true }])
})

t.test('only a peer URL that its own host cannot connect to is unreachable locally', async t => {
  const etcd = await connect(t, plain.clientUrl)
  const hangsUp = await listenAndHangUp(t)
  const cases: Record<string, readonly [Partial<Member>, boolean]> = {
    'a working URL': [{}, false],
    'an outdated URL': [{ peerUrls: [CLOSED_URL] }, true],
    'a port that hangs up, as on a certificate for another address': [{ peerUrls: [hangsUp] }, false],
    'a member behind a tunnel': [{ peerUrls: [CLOSED_URL], clientUrls: ['http://192.0.2.1:2379'] }, false]
  }
  for (const [name, [overrides, isUnreachableLocally]] of Object.entries(cases)) {
    t.has(await probe(etcd, [{ ...etcd.members[0]!, ...overrides }]), [{ isUnreachableLocally, ready: true }], name)
  }
})

t.test('a member behind NAT is not unreachable locally if loopback responds, even unverified', async t => {
  // No host has a multicast address, and a TCP connection to one fails at once.
  const behindNat = (url: string): string[] => [url.replace('127.0.0.1', '224.0.0.1')]
  const cases: Record<string, readonly [url: string, EtcdOptions['peerCredentials'], isUnreachableLocally: boolean]> = {
    'a peer port that rejects our certificate': [secure.peerUrl, { ca: ca.cert }, false],
    'a peer port from an unknown CA': [secure.peerUrl, leaf, false],
    'a web server': [await serve(t, 404, 'not found'), {}, true],
    'a closed port': [CLOSED_URL, {}, true]
  }
  for (const [name, [url, peerCredentials, isUnreachableLocally]] of Object.entries(cases)) {
    const etcd = await connect(t, secure.clientUrl, { credentials, peerCredentials })
    const member = { ...etcd.members[0]!, peerUrls: behindNat(url) }
    t.has(await probe(etcd, [member]), [{ isUnreachableLocally }], name)
  }
})

t.test('a voter whose peer port rejects us is exempt from the proof only if its client port is closed', async t => {
  const etcd = await connect(t, secure.clientUrl, { credentials, peerCredentials: { ca: ca.cert } })
  const misnamedLeaf = await issueCertificate(ca, { ...PROFILE, names: ['another.example'] })
  const cases: Record<string, readonly [clientUrl: string, isExempt: boolean]> = {
    'it returns a Status': [secure.clientUrl, false],
    'it accepts connections, but serves none': [await listenAndHangUp(t, 'https'), false],
    'it refuses connections': [CLOSED_URL, true],
    'its certificate is from another CA': [await serveTls(t, untrustedLeaf), true],
    'its certificate is for another name': [await serveTls(t, misnamedLeaf), true]
  }
  for (const [name, [clientUrl, isExempt]] of Object.entries(cases)) {
    const [member] = await probe(etcd, [{ ...etcd.members[0]!, localUrl: undefined, clientUrls: [clientUrl] }])
    t.equal(isExemptFromProof(member!), isExempt, name)
    t.equal(member!.supportsLearners, true, 'the endpoint reveals its version in any case')
  }
})

t.test('a link that never came up is missing until it does', async t => {
  const ports = await Promise.all(['m1', 'm2', 'm3'].map(async name => {
    const listenPeerUrl = await freeUrl()
    return { name, listenPeerUrl, proxy: await startProxy(t, listenPeerUrl) }
  }))
  const initialCluster = ports.map(({ name, proxy }) => `${name}=${proxy.url}`)
  // m2 and m3 can dial only m1.
  const blocked = ports.slice(1).map(({ proxy }) => proxy)
  await Promise.all(blocked.map(async proxy => proxy.refuse()))
  // m1 must win the election. Under any other leader, one member would never become ready.
  const followerArgs = ['--election-timeout=50000', '--initial-election-tick-advance=false']
  const started = await Promise.all(ports.map(async ({ name, listenPeerUrl, proxy }) => {
    const extraArgs = name === 'm1' ? [] : followerArgs
    return startMember(t, { name, listenPeerUrl, peerUrl: proxy.url, initialCluster, extraArgs })
  }))
  await Promise.all(started.map(async member => member.ready()))
  const etcd = await connect(t, started[0]!.clientUrl)
  const members = etcd.members.toSorted((a, b) => a.name.localeCompare(b.name))
  const probeAll = async () => await probe(etcd, members) as [ObservedMember, ObservedMember, ObservedMember]

  const [m1, m2, m3] = await probeAll()
  t.same([areDisconnected(m2, m3), areDisconnected(m1, m2), areDisconnected(m1, m3)], [true, false, false])
  await Promise.all(blocked.map(async proxy => proxy.accept()))
  await until('the link is seen', async () => probeAll().then(([, second, third]) => !areDisconnected(second, third)))
})
