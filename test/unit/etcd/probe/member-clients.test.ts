import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { Server, ServerCredentials } from '@grpc/grpc-js'
import type { sendUnaryData } from '@grpc/grpc-js'
import t from 'tap'
import { createClusterClient } from '../../../../src/etcd/client/cluster-client.ts'
import { createEndpoint } from '../../../../src/etcd/client/endpoint.ts'
import { connectEtcd } from '../../../../src/etcd/connect.ts'
import { createMemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import type { MemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import { UNKNOWN_SETTINGS } from '../../../../src/etcd/probe/member-settings.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import { memberId } from '../../../../src/lib/etcd.ts'
import type { Member } from '../../../../src/lib/etcd.ts'
import { findFreePort } from '../../../../src/member/etcd/free-port.ts'
import { startMember } from '../../../support/etcd.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { createRawClient } from '../../../support/raw-client.ts'

const PASSWORD = 'correct horse battery staple'
const TLS_HANDSHAKE = '\x16\x03'
const CALL_OPTIONS = { timeoutMs: 20_000 }

interface Eavesdropper {
  readonly port: number
  /** Returns all bytes received so far. */
  readonly received: () => string
  /** The local addresses on which connections arrived. */
  readonly dialedAddresses: ReadonlySet<string>
}

/** Starts a server on all interfaces that records and forwards traffic. Without `targetPort`, it drops connections. */
async function startEavesdropper (t: Teardown, targetPort?: number): Promise<Eavesdropper> {
  const received: Buffer[] = []
  const dialedAddresses = new Set<string>()
  const server = createServer(socket => {
    dialedAddresses.add(socket.localAddress ?? '')
    socket.on('error', () => undefined)
    if (targetPort === undefined) { socket.destroy(); return }
    socket.on('data', chunk => received.push(chunk))
    const target = connect(targetPort, '127.0.0.1')
    target.on('error', () => undefined)
    socket.pipe(target).pipe(socket)
    t.teardown(() => { socket.destroy(); target.destroy() })
  })
  server.listen(0, '0.0.0.0')
  await once(server, 'listening')
  t.teardown(() => server.close())
  const { port } = server.address() as AddressInfo
  return { port, received: () => Buffer.concat(received).toString('latin1'), dialedAddresses }
}

function createClients (t: Teardown, endpoint: string): MemberClients {
  const clusterClient = createClusterClient([createEndpoint(endpoint, {})], systemClock)
  const clients = createMemberClients(clusterClient, {})
  t.teardown(() => { clients.close(); clusterClient.close() })
  return clients
}

function createMember (...clientUrls: string[]): Member {
  return { id: memberId('1'), name: 'm1', peerUrls: ['https://127.0.0.1:1'], clientUrls, isLearner: false }
}

t.test('reads the settings that a joiner must match', async t => {
  const extraArgs = ['--quota-backend-bytes=3000000000', '--election-timeout=2000']
  const { clientUrl, ready } = await startMember(t, { name: 'm1', extraArgs })
  await ready()
  t.same(await createClients(t, clientUrl).settings(20_000), {
    flags: { 'quota-backend-bytes': '3000000000', 'election-timeout': '2000' }, unknownFlags: []
  })
  t.same(await createClients(t, `http://127.0.0.1:${await findFreePort()}`).settings(20_000), UNKNOWN_SETTINGS)
})

t.test('never sends the password to an advertised URL that is not a configured endpoint', async t => {
  const port = await findFreePort()
  const clientUrl = `http://127.0.0.1:${port}`
  const eavesdropper = await startEavesdropper(t, port)
  const advertiseClientUrl = `http://127.0.0.1:${eavesdropper.port}`
  const etcd = await startMember(t, { name: 'm1', clientUrl, advertiseClientUrl })
  await etcd.ready()
  const admin = createRawClient(t, clientUrl).client
  await admin.role('root').create()
  await admin.user('root').create(PASSWORD)
  await admin.user('root').addRole('root')
  await admin.auth.authEnable()

  const credentials = { username: 'root', password: PASSWORD }
  const { membership, prober, close } =
    connectEtcd({ expected: 'private', endpoints: [clientUrl], credentials, peerCredentials: {} })
  t.teardown(close)
  const list = await membership.readLocal(CALL_OPTIONS)
  if (!list.ok) { t.fail(list.failure.message); return }
  const [{ localUrl, ...leader }] = list.value.members as [Member]
  t.same([localUrl, leader.clientUrls], [clientUrl, [advertiseClientUrl]])
  // Without its local URL, the leader is treated like a member on another host.
  const probes = await prober.probe({ ...list.value, members: [leader] }, CALL_OPTIONS.timeoutMs)
  const status = probes.get(leader.id)?.status
  t.equal(status?.leader, leader.id, 'Status is read without a login')
  t.ok((status?.raftAppliedIndex ?? 0n) > 0n)
  const promotion = await membership.promote(memberId('1'), leader, CALL_OPTIONS)
  t.match(promotion, { failure: { kind: 'member-not-found' } }, 'promotion falls back to the configured endpoint')
  await membership.moveLeader(leader, leader.id, CALL_OPTIONS)
  t.match(eavesdropper.received(), /^PRI /, 'the advertised URL received gRPC traffic')
  t.notMatch(eavesdropper.received(), PASSWORD)
})

t.test('does not contact a member over plain HTTP if the configured endpoints use TLS', async t => {
  const { clientUrl, ready } = await startMember(t, { name: 'm1' })
  await ready()
  const eavesdropper = await startEavesdropper(t, Number(new URL(clientUrl).port))
  const clients = createClients(t, 'https://127.0.0.1:1')
  t.match(await clients.status(createMember(`http://127.0.0.1:${eavesdropper.port}`), CALL_OPTIONS), { ok: false })
  t.ok(eavesdropper.received().startsWith(TLS_HANDSHAKE), 'it tries TLS on that port, where etcd may serve both')
  t.notMatch(eavesdropper.received(), /HTTP\/[12]/)
})

t.test('dials at most four client URLs per member', async t => {
  const eavesdropper = await startEavesdropper(t)
  const urls = Array.from({ length: 20 }, (_, index) => `http://127.0.0.${index + 1}:${eavesdropper.port}`)
  const clients = createClients(t, 'http://127.0.0.1:1')
  t.match(await clients.status(createMember(...urls), CALL_OPTIONS), { ok: false })
  t.equal(eavesdropper.dialedAddresses.size, 4)
})

t.test('reports an empty Status response as invalid', async t => {
  const server = new Server()
  const passThrough = (bytes: Buffer): Buffer => bytes
  const respond = (_call: unknown, send: sendUnaryData<Buffer>): void => { send(null, Buffer.alloc(0)) }
  server.register('/etcdserverpb.Maintenance/Status', respond, passThrough, passThrough, 'unary')
  const port = await new Promise<number>(resolve => {
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_error, boundPort) => { resolve(boundPort) })
  })
  t.teardown(() => { server.forceShutdown() })
  const url = `http://127.0.0.1:${port}`
  t.match(await createClients(t, url).status(createMember(url), CALL_OPTIONS), { failure: { kind: 'invalid' } })
})

t.test('a shared client URL stays verified for its member while the others are probed, as under k0s', async t => {
  const etcd = await startMember(t, { name: 'm1' })
  await etcd.ready()
  const other = createMember(etcd.clientUrl)
  const local = { ...other, id: memberId((await createRawClient(t, etcd.clientUrl).list())[0]!.id) }
  const clients = createClients(t, etcd.clientUrl)
  await clients.status(local, CALL_OPTIONS)
  await clients.status(other, CALL_OPTIONS)
  t.same([local, other].map(member => clients.verifiedEndpoint(member)?.url), [etcd.clientUrl, undefined])
})
