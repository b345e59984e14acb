/** Tests `runMember` against real etcd. */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Etcd3 } from 'etcd3'
import t from 'tap'
import type { Test } from 'tap'
import { requestMembership, runMember } from '../../../src/client.ts'
import type { RunMemberOptions, RunningMember } from '../../../src/client.ts'
import { enableAuth } from '../../../src/cluster/bootstrap/auth.ts'
import { MemberDir } from '../../../src/member/state/directory.ts'
import { requestSync } from '../../../src/member/sync/schedule.ts'
import { readConnection } from '../../../src/platforms/library/connection.ts'
import { freeUrl } from '../../support/free-url.ts'
import { RunNode } from '../../support/run-node.ts'
import { lockkeeper, startVoter, temporaryDirectory } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { mustRun, on } from '../rotation/helpers.ts'
import { setUp } from './client-fixtures.ts'

async function run (t: Test, options: RunMemberOptions): Promise<RunningMember> {
  const member = await runMember({ onEtcdLog () {}, ...options })
  t.teardown(member.stop)
  return member
}

async function withClient<T> (
  { connection }: Pick<RunningMember, 'connection'>, work: (client: Etcd3) => Promise<T>
): Promise<T> {
  const { endpoints, ca, cert, key } = connection
  const credentials = { rootCertificate: ca!, certChain: cert!, privateKey: key! }
  const client = new Etcd3({ hosts: endpoints, credentials })
  return work(client).finally(() => { client.close() })
}

const readPid = (dataDir: string): number => parseInt(readFileSync(join(dataDir, 'etcd.pid'), 'utf8'))
const isRunning = (pid: number): boolean => existsSync(`/proc/${pid}`)

await t.test('serves its program, stops, restarts without a token, and reports how it has ended', async t => {
  const { describe, flags } = await setUp(t)
  const options = await describe('a')
  const lines: string[] = []
  const member = await run(t, { ...options, onEtcdLog: line => lines.push(line) })
  await withClient(member, async client => client.put('key').value('value'))
  t.same(member.connection.ca, readFileSync(member.tlsFiles.ca!))
  await t.rejects(runMember(options), { name: 'MembershipError', code: 'DataDirLocked' })
  await t.rejects(requestMembership(options), { name: 'MembershipError', code: 'DataDirLocked' })
  const pid = readPid(options.dataDir)
  await member.stop()
  await t.resolves(member.closed)
  t.notOk(isRunning(pid))
  t.match(lines.join(), 'closed etcd server')

  const stop = new AbortController()
  const restarted = await run(t, { ...options, token: async () => new Promise(() => undefined), signal: stop.signal })
  t.equal(restarted.memberId, member.memberId)
  t.equal(await withClient(restarted, async client => client.get('key').string()), 'value')
  stop.abort()
  await t.resolves(restarted.closed, 'an abort is a stop')

  const warnings: string[] = []
  function onWarning (message: string): never {
    warnings.push(message)
    throw new Error('a listener that throws harms nothing')
  }
  const unwatched = await run(t, { ...options, token: undefined, onWarning })
  process.kill(readPid(options.dataDir), 'SIGKILL')
  await until('the exit is reported', () => warnings.some(message => /has stopped: etcd exited/.test(message)))
  await t.rejects(unwatched.closed, { name: 'MembershipError', code: 'EtcdExited' })
  const doctor = await lockkeeper('doctor', `--data-dir=${options.dataDir}`)
  t.match(doctor.stdout, /start the controller/)
  t.notMatch(doctor.stdout, /lockkeeper join/)

  const removed = await run(t, options)
  await until('a is removed', async () => (await lockkeeper('member', 'remove', 'a', '--yes', ...flags)).code === 0)
  await t.rejects(removed.closed, { name: 'MembershipError', code: 'MemberRemoved', message: /start it with a new/ })
  await t.rejects(runMember({ ...options, token: undefined }), { code: 'MemberRemoved' })
})

await t.test('an abort before the promotion leaves neither a member nor an etcd', async t => {
  const { describe, countMembers } = await setUp(t)
  const options = await describe('a')
  const stop = new AbortController()
  const reason = new Error('enough')
  let pid = 0
  function onEtcdLog (): void {
    pid ||= readPid(options.dataDir)
    stop.abort(reason)
  }
  t.equal(await runMember({ ...options, signal: stop.signal, onEtcdLog }).catch((error: unknown) => error), reason)
  t.notOk(isRunning(pid))
  t.equal(await countMembers(), 1)
})

await t.test('an abort just after the promotion removes the member too', async t => {
  const { describe, countMembers } = await setUp(t)
  const options = await describe('a')
  const stop = new AbortController()
  const stateFile = join(options.dataDir, 'member.json')
  function abortOncePromoted (): void {
    if (existsSync(stateFile) && readFileSync(stateFile, 'utf8').includes('"joined"')) stop.abort()
    else timer = setImmediate(abortOncePromoted)
  }
  let timer = setImmediate(abortOncePromoted)
  t.teardown(() => { clearImmediate(timer) })
  await t.rejects(run(t, { ...options, signal: stop.signal }), { name: 'AbortError' })
  t.equal(await countMembers(), 1)
})

await t.test('in a standalone cluster, hands over leadership, leaves, and obeys a fence', async t => {
  const [node] = await RunNode.startCluster(t, ['m1']) as [RunNode]
  const token = async (): Promise<string> => mustRun(on(node, 'token', 'create'))
  const describe = async (name: string) =>
    ({ token, name, peerUrl: await freeUrl('https'), dataDir: await temporaryDirectory(t), onWarning () {} })
  const [a, b] = [await describe('a'), await describe('b')]
  const leaver = await run(t, { ...a, keepCaKeys: true })
  const lines: string[] = []
  const leader = await run(t, { ...b, onEtcdLog: line => lines.push(line) })

  const targetID = BigInt(`0x${leader.memberId}`).toString()
  const connection = readConnection(await node.readMember())
  await withClient({ connection }, async client => client.maintenance.moveLeader({ targetID }))
  await leader.stop()
  const handoverAt = lines.findIndex(line => line.includes('leadership transfer finished'))
  t.ok(handoverAt >= 0 && handoverAt < lines.findIndex(line => line.includes('received signal')), 'before the stop')

  const fenced = await run(t, b)
  await leaver.leave()
  await t.resolves(leaver.closed)
  t.notOk(existsSync(join(a.dataDir, 'pki', 'ca.key')), 'the CA key is erased')
  await t.rejects(runMember(a), { code: 'MemberRemoved' })

  const backup = await node.backUp()
  await mustRun(node.restore(backup, '--force'))
  // A member without a server learns of a notice at its next sync.
  await requestSync(new MemberDir(b.dataDir))
  await t.rejects(fenced.closed, { code: 'ClusterSuperseded', message: `member unfence --data-dir ${b.dataDir}\`` })
  await t.rejects(runMember(b), { code: 'ClusterSuperseded' })

  await node.stop()
  const unfenced = await lockkeeper('member', 'unfence', '--assume-lost', '--yes', `--data-dir=${b.dataDir}`)
  t.match(unfenced, { code: 0, stdout: /no longer fenced\. To start it, start the controller/ })
})

await t.test('two members take turns, also across a restart', async t => {
  const { describe } = await setUp(t)
  const a = await describe('a')
  const first = await run(t, a)
  await t.rejects(first.beginMaintenance(), { name: 'MembershipError', code: 'OutageNotAccepted' })
  const waits: string[] = []
  const second = await run(t, { ...await describe('b'), onWait: ({ detail }) => waits.push(detail) })
  await t.rejects(first.beginMaintenance({ reason: 'x'.repeat(501) }), { code: 'InvalidUsage' })

  await first.beginMaintenance({ reason: 'kernel update' })
  await t.rejects(second.beginMaintenance({ timeoutMs: 1_000 }), { code: 'MaintenanceInProgress' })
  t.match(waits.at(-1), 'kernel update')
  await t.rejects(second.beginMaintenance({ signal: AbortSignal.timeout(500) }), { name: 'TimeoutError' })
  const waiting = second.beginMaintenance()
  await first.stop()
  const restarted = await run(t, a)
  await restarted.endMaintenance()
  await t.resolves(waiting)
  await t.resolves(restarted.endMaintenance(), 'a member without a turn has nothing to end')
  await t.rejects(restarted.beginMaintenance({ timeoutMs: 1_000 }), { code: 'MaintenanceInProgress' })
})

await t.test('a member without a login to etcd takes its turn through the server', async t => {
  const login = { username: 'root', password: 'only-for-the-server' }
  const { describe, endpoints, etcdCa, faults } = await setUp(t, { login })
  const first = await run(t, await describe('a'))
  const second = await run(t, await describe('b'))
  t.match(await enableAuth(endpoints[0]!, etcdCa, login.password), { ok: true })
  const methods = new Set<string>()
  faults.before = ({ method, url }) => { if (url.endsWith('/maintenance')) methods.add(method) }

  await first.beginMaintenance()
  await t.rejects(second.beginMaintenance({ timeoutMs: 1_000 }), { code: 'MaintenanceInProgress' })
  await first.endMaintenance()
  await t.resolves(second.beginMaintenance())
  t.same([...methods], ['PUT', 'DELETE'])
})

await t.test('a member that cannot leave goes on running, and `lockkeeper join` can take it over', async t => {
  const { describe, flags } = await setUp(t)
  const options = await describe('a')
  const member = await run(t, options)
  await until('m1 is removed', async () => (await lockkeeper('member', 'remove', 'm1', '--yes', ...flags)).code === 0)
  await t.rejects(member.leave(), { name: 'MembershipError', code: 'LastVoter' })
  await t.resolves(withClient(member, async client => client.put('key').value('value')))
  await member.stop()

  await (await startVoter(t, `--data-dir=${options.dataDir}`)).stop()
  t.match((await lockkeeper('doctor', `--data-dir=${options.dataDir}`)).stdout, /lockkeeper join/)
})
