import t from 'tap'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import { Server, ServerCredentials } from '@grpc/grpc-js'
import type { sendUnaryData } from '@grpc/grpc-js'
import { memberId } from '../../../../src/admission/rules/types.ts'
import type { Member } from '../../../../src/admission/rules/types.ts'
import { createClusterClient } from '../../../../src/etcd/client/cluster-client.ts'
import { createEndpoint } from '../../../../src/etcd/client/endpoint.ts'
import { createMemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import type { MemberClients } from '../../../../src/etcd/probe/member-clients.ts'
import { connectEtcd } from '../../../../src/etcd/connect.ts'
import { findFreePort } from '../../../../src/lib/free-port.ts'
import { systemClock } from '../../../../src/lib/clock.ts'
import { createRawClient } from '../../../support/raw-client.ts'
import { startMember } from '../../../support/etcd.ts'
import type { Teardown } from '../../../support/etcd.ts'

const PASSWORD = 'correct horse battery staple'
const generous = { timeoutMs: 20_000 }

interface Stranger {
  readonly port: number
  /** All that it was told. */
  readonly heard: () => string
  /** The addresses at which it was called. */
  readonly calledAt: ReadonlySet<string>
}

/** Listens at all addresses and writes down what it hears; passes it on to `targetPort`, or hangs up. */
async function startStranger (t: Teardown, targetPort?: number): Promise<Stranger> {
  const heard: Buffer[] = []
  const calledAt = new Set<string>()
  const server = createServer(socket => {
    calledAt.add(socket.localAddress ?? '')
    socket.on('error', () => undefined)
    if (targetPort === undefined) { socket.destroy(); return }
    socket.on('data', chunk => heard.push(chunk))
    const target = connect(targetPort, '127.0.0.1')
    target.on('error', () => undefined)
    socket.pipe(target).pipe(socket)
    t.teardown(() => { socket.destroy(); target.destroy() })
  })
  server.listen(0, '0.0.0.0')
  await once(server, 'listening')
  t.teardown(() => server.close())
  const { port } = server.address() as AddressInfo
  return { port, heard: () => Buffer.concat(heard).toString('latin1'), calledAt }
}

function clientsBeside (t: Teardown, endpoint: string): MemberClients {
  const configured = createClusterClient([createEndpoint(endpoint, {})], systemClock)
  const clients = createMemberClients(configured, {})
  t.teardown(() => { clients.close(); configured.close() })
  return clients
}

function memberAt (...clientUrls: string[]): Member {
  return { id: memberId('1'), name: 'm1', peerUrls: ['https://127.0.0.1:1'], clientUrls, isLearner: false }
}

t.test('a member tells the settings that a joiner has to share', async t => {
  const extraArgs = ['--quota-backend-bytes=3000000000', '--election-timeout=2000']
  const { clientUrl, ready } = await startMember(t, { name: 'm1', extraArgs })
  await ready()
  t.same(await clientsBeside(t, clientUrl).settings(20_000), {
    quotaBytes: 3_000_000_000, heartbeatMs: undefined, electionMs: 2_000
  })
  t.same(await clientsBeside(t, `http://127.0.0.1:${await findFreePort()}`).settings(20_000), {})
})

t.test('the password goes to the configured endpoint, and not to the URL that a member advertises', async t => {
  const port = await findFreePort()
  const clientUrl = `http://127.0.0.1:${port}`
  const stranger = await startStranger(t, port)
  const advertiseClientUrl = `http://127.0.0.1:${stranger.port}`
  const etcd = await startMember(t, { name: 'm1', clientUrl, advertiseClientUrl })
  await etcd.ready()
  const admin = createRawClient(t, clientUrl).client
  await admin.role('root').create()
  await admin.user('root').create(PASSWORD)
  await admin.user('root').addRole('root')
  await admin.auth.authEnable()

  const credentials = { username: 'root', password: PASSWORD }
  const { membership, prober, close } = connectEtcd({ endpoints: [clientUrl], credentials, peerCredentials: {} })
  t.teardown(close)
  const list = await membership.readLocal(generous)
  if (!list.ok) { t.fail(list.failure.message); return }
  const [leader] = list.value.members as [Member]
  t.same(leader.clientUrls, [advertiseClientUrl])
  const status = (await prober.probe(list.value, generous.timeoutMs)).get(leader.id)?.status
  t.equal(status?.leader, leader.id, 'its status is read without a login')
  t.ok((status?.raftAppliedIndex ?? 0n) > 0n)
  const promoted = await membership.promote(memberId('1'), leader, generous)
  t.match(promoted, { failure: { kind: 'member-not-found' } }, 'what needs a login goes by way of the endpoint')
  await membership.moveLeader(leader, leader.id, generous)
  t.match(stranger.heard(), /^PRI /, 'it was asked')
  t.notMatch(stranger.heard(), PASSWORD)
})

t.test('where the endpoints use TLS, a member is not asked over plain http', async t => {
  const stranger = await startStranger(t)
  const clients = clientsBeside(t, 'https://127.0.0.1:1')
  t.match(await clients.status(memberAt(`http://127.0.0.1:${stranger.port}`), generous), { ok: false })
  t.equal(stranger.calledAt.size, 0)
})

t.test('a member that advertises many URLs is asked at a few', async t => {
  const stranger = await startStranger(t)
  const urls = Array.from({ length: 20 }, (_, index) => `http://127.0.0.${index + 1}:${stranger.port}`)
  const clients = clientsBeside(t, 'http://127.0.0.1:1')
  t.match(await clients.status(memberAt(...urls), generous), { ok: false })
  t.equal(stranger.calledAt.size, 4)
})

t.test('an empty Status response is a failure, not a crash', async t => {
  const server = new Server()
  const raw = (bytes: Buffer): Buffer => bytes
  const respond = (_call: unknown, send: sendUnaryData<Buffer>): void => { send(null, Buffer.alloc(0)) }
  server.register('/etcdserverpb.Maintenance/Status', respond, raw, raw, 'unary')
  const port = await new Promise<number>(resolve => {
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_error, bound) => { resolve(bound) })
  })
  t.teardown(() => { server.forceShutdown() })
  const url = `http://127.0.0.1:${port}`
  t.match(await clientsBeside(t, url).status(memberAt(url), generous), { failure: { kind: 'invalid' } })
})
