/** Tests `lockkeeper defrag` on three members with TLS. LOCKKEEPER_ETCD_BINARY selects the etcd version. */
import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { NOOP_LOGGER } from '../../../src/admission/ports.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import { createDefragmenter } from '../../../src/cluster/defrag/defragmenter.ts'
import type { Defragmenter } from '../../../src/cluster/defrag/ports.ts'
import { defragmentCluster } from '../../../src/cluster/defrag/run.ts'
import type { DefragReport } from '../../../src/cluster/defrag/run.ts'
import { readCredentials } from '../../../src/etcd/client/credentials.ts'
import { connectEtcd } from '../../../src/etcd/connect.ts'
import { systemClock } from '../../../src/lib/clock.ts'
import { resolveHost } from '../../../src/lib/dns.ts'
import { fail } from '../../../src/lib/etcd.ts'
import { readFreeSpace } from '../../../src/member/storage/disk.ts'
import { issueCertificate } from '../../../src/pki/certificates.ts'
import { writePair } from '../../../src/pki/files.ts'
import { readServerFile } from '../../../src/server/server-file.ts'
import { startCluster, startMember } from '../../support/etcd.ts'
import type { EtcdTls, Teardown, TestMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { ensurePkiDir } from '../../support/pki-dir.ts'
import { createRawClient } from '../../support/raw-client.ts'
import type { RawClient } from '../../support/raw-client.ts'
import {
  createBearerToken, joinByPolling, lockkeeper, MEMBERS_PATH, readStatus, startCommand, startServer, temporaryDirectory
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'
import { until } from '../../support/until.ts'

const LOCK_KEY = '/lockkeeper/lock'
const VALUE = Buffer.alloc(200_000, 'x')
const SMALL_QUOTA = ['--quota-backend-bytes=8000000']

const pkiDir = await temporaryDirectory(t)
const tls: EtcdTls = { ca: join(pkiDir, 'etcd', 'ca.crt'), cert: join(pkiDir, 'a.crt'), key: join(pkiDir, 'a.key') }
await writePair(tls, await issueCertificate((await ensurePkiDir(pkiDir)).etcdCa, {
  commonName: 'member', names: ['localhost', '127.0.0.1'], usages: ['server', 'client']
}))

interface Cluster {
  readonly members: readonly TestMember[]
  readonly first: TestMember
  readonly etcd: RawClient
}

async function setUp (t: Teardown, extraArgs: readonly string[] = [], size = 3): Promise<Cluster> {
  const { members, first } = await startCluster(t, { size, tls, extraArgs })
  return { members, first, etcd: createRawClient(t, first.clientUrl, tls) }
}

function accessFlags ({ clientUrl }: TestMember): string[] {
  return [`--etcd-endpoints=${clientUrl}`, `--etcd-ca=${tls.ca}`, `--etcd-cert=${tls.cert}`, `--etcd-key=${tls.key}`]
}

async function serve (t: Teardown, member: TestMember): Promise<TestServer> {
  return startServer(t, { dataDir: await temporaryDirectory(t), flags: accessFlags(member) })
}

async function defrag (member: TestMember, ...flags: string[]): Promise<DefragReport & { code: number }> {
  const { code, stdout } = await lockkeeper('defrag', '--json', ...accessFlags(member), ...flags)
  return { code, ...JSON.parse(stdout) as DefragReport }
}

/** Runs in this process, so that `intercept` can act around each Defragment call. */
async function defragWith (
  t: Teardown, { first }: Cluster, timeoutMs: number,
  intercept: (name: string, call: () => ReturnType<Defragmenter['defragment']>) => ReturnType<typeof call>
): Promise<DefragReport> {
  const etcd = connectEtcd({ expected: 'private', endpoints: [first.clientUrl], ...await readCredentials(tls) })
  const deps = { ...etcd, clock: systemClock, resolveHost, logger: NOOP_LOGGER }
  const views = startViewCache(deps)
  t.teardown(async () => { await views.close().then(etcd.close) })
  const real = createDefragmenter(etcd)
  const defragmenter: Defragmenter = {
    ...real,
    defragment: async (member, options) =>
      intercept(member.name, async () => real.defragment(member, options))
  }
  const { signal } = new AbortController()
  return defragmentCluster({ deps, views, defragmenter },
    { host: 'ops', compact: false, dryRun: false, timeoutMs, signal, onProgress: () => undefined })
}

/** Writes until etcd raises NOSPACE. A single key fills the database with history, distinct keys with live data. */
async function fill ({ client }: RawClient, key: () => string): Promise<void> {
  await until('etcd raises NOSPACE', async () => {
    await client.put(key()).value(VALUE).exec().catch(() => undefined)
    return (await client.maintenance.alarm({ action: 'Get' })).alarms.length > 0
  })
}

async function findLeader ({ etcd }: Cluster): Promise<string | undefined> {
  const { leader } = await etcd.client.maintenance.status()
  return (await etcd.list()).find(({ id }) => id === leader)?.name
}

const isLocked = async ({ etcd }: Cluster): Promise<boolean> => await etcd.client.get(LOCK_KEY).string() !== null
const outcomes = ({ members }: DefragReport): string[] => members.map(({ outcome }) => outcome)
const wasDefragmented = (member: TestMember): boolean => /starting (to )?defragment/.test(member.log())

t.test('shrinks every member, and compacts only on request', async t => {
  const cluster = await setUp(t)
  const { first, etcd: { client } } = cluster
  const { header: { revision } } = await client.put('key').value('old')
  for (let count = 0; count < 50; count++) await client.put('key').value(VALUE)

  const dryRun = await defrag(first, '--dry-run', '--compact')
  t.same([dryRun.code, outcomes(dryRun)], [0, ['pending', 'pending', 'pending']])
  t.notOk(cluster.members.some(wasDefragmented))
  t.match(await lockkeeper('defrag', ...accessFlags(first)), { code: 0, stdout: /leader +defragmented +[\d.]+ MB/ })
  t.equal(await client.get('key').revision(revision).string(), 'old')

  const report = await defrag(first, '--compact')
  t.match(report, { code: 0, alarm: 'none', members: { length: 3 } })
  for (const { sizeBeforeBytes = 0, sizeAfterBytes = Infinity } of report.members) {
    t.ok(sizeBeforeBytes > 10e6 && sizeAfterBytes < 1e6, `${sizeBeforeBytes} to ${sizeAfterBytes} bytes`)
  }
  t.notOk(await isLocked(cluster))
})

t.test('holds the join lock, and takes the leader last even if leadership moves', async t => {
  const cluster = await setUp(t)
  const server = await serve(t, cluster.first)
  const token = await createBearerToken(server)
  const request = { node: 'm4', peerAddress: await freeUrl('https') }
  const order: string[] = []
  const report = await defragWith(t, cluster, 60_000, async (name, call) => {
    if (order.push(name) > 1) return call()
    const response = await server.request('POST', MEMBERS_PATH, token, request)
    t.match(response, { status: 503, text: /^Defragmenting.* on ops / })
    const { admission } = await readStatus(server)
    t.same([admission.lock, admission.blocker?.reason], [null, 'Defragmenting'])
    t.match(await defrag(cluster.first, '--timeout=2s'), { code: 3, error: { code: 'Defragmenting' } })

    const leaderName = await findLeader(cluster)
    const leader = cluster.members.find(member => member.name === leaderName)!
    const next = (await cluster.etcd.list()).find(member => ![name, leaderName].includes(member.name))!
    await createRawClient(t, leader.clientUrl, tls).client.maintenance.moveLeader({ targetID: next.id })
    return call()
  })
  t.equal(report.error, undefined)
  t.same(order.slice(1), [report.members[2]?.name, await findLeader(cluster)], 'the former leader, then the new one')
})

t.test('stops if the cluster is degraded, before or during the run', async t => {
  const cluster = await setUp(t)
  let victim: TestMember | undefined
  const report = await defragWith(t, cluster, 60_000, async (name, call) => {
    const result = await call()
    victim = cluster.members.find(member => member !== cluster.first && member.name !== name)
    await victim?.stop()
    return result
  })
  t.same([report.error?.code, outcomes(report)], ['MemberDown', ['defragmented', 'pending', 'pending']])
  t.notOk(await isLocked(cluster))
  t.match(await defrag(cluster.first), { code: 3, error: { code: 'MemberDown', message: victim?.name } })
  t.equal(cluster.members.filter(wasDefragmented).length, 1)
})

t.test('stops cleanly after a failure', async t => {
  const cluster = await setUp(t)

  await t.test('a lost lock', async t => {
    const report = await defragWith(t, cluster, 60_000, async (_name, call) => {
      await cluster.etcd.client.delete().key(LOCK_KEY)
      return call()
    })
    t.same([report.error?.code, outcomes(report)], ['LockLost', ['defragmented', 'pending', 'pending']])
  })

  await t.test('a lost response releases the lock, because the member is idle', async t => {
    const report = await defragWith(t, cluster, 60_000, async (_name, call) => {
      await call()
      return fail('ambiguous', 'connection reset')
    })
    t.same([report.error?.code, outcomes(report)], ['CallFailed', ['failed', 'pending', 'pending']])
    t.notOk(await isLocked(cluster))
  })

  await t.test('a timeout leaves the lock to expire, because the member may be busy', async t => {
    let frozen: TestMember | undefined
    const report = await defragWith(t, cluster, 5_000, async (name, call) => {
      frozen = cluster.members.find(member => member.name === name)
      await frozen?.freeze()
      return call()
    })
    frozen?.thaw()
    t.same([report.error?.code, outcomes(report)], ['Timeout', ['failed', 'pending', 'pending']])
    t.ok(await isLocked(cluster))
    await until('the lock expires', async () => !await isLocked(cluster))
  })
})

t.test('Ctrl-C finishes the current member and releases the lock', async t => {
  const cluster = await setUp(t)
  // Enough data that the run outlasts the polling for its output.
  for (let index = 0; index < 100; index++) await cluster.etcd.client.put(`key${index}`).value(Buffer.alloc(1e6))
  const command = startCommand(t, ['defrag', '--json', ...accessFlags(cluster.first)])
  await command.waitFor('progress', () => /^defragmenting/m.exec(command.output()) ?? undefined)
  t.equal(await command.stop('SIGINT'), 1)
  const report = JSON.parse(command.stdout()) as DefragReport
  t.match([report.error?.code, outcomes(report)], ['Interrupted', { 0: 'defragmented', 2: 'pending' }])
  t.notOk(await isLocked(cluster))
})

t.test('clears a NOSPACE alarm once there is room, and joins resume', async t => {
  const { first, etcd } = await setUp(t, SMALL_QUOTA)
  const server = await serve(t, first)
  const token = await createBearerToken(server)
  // Rewriting the database packs live data more tightly, which makes room the first few times.
  await until('live data leaves no room', async () => {
    await fill(etcd, () => `live/${randomUUID()}`)
    return (await defrag(first, '--compact')).error?.code === 'NoRoom'
  }, 300_000)
  const request = { node: 'm4', peerAddress: await freeUrl('https') }
  await until('the refusal names the command', async () =>
    (await server.request('POST', `${MEMBERS_PATH}/dry-run`, token, request)).text.includes('lockkeeper defrag'))

  await etcd.client.delete().prefix('live/')
  t.match(await lockkeeper('defrag', ...accessFlags(first)), { code: 1, stderr: '`lockkeeper defrag --compact`' })
  await t.rejects(etcd.client.put('key').value('value').exec(), /space exceeded/)

  t.match(await lockkeeper('defrag', '--compact', ...accessFlags(first)), {
    code: 0,
    stdout: /^Cleared the NOSPACE alarm.*\nNow run `sync`/m
  })
  // m4 gets the default quota, because it may replay all of the writes above from the Raft log.
  await joinByPolling(t, server, token, 'm4', { tls })
  await until('m4 is a voter', async () => (await etcd.list()).filter(({ isLearner }) => !isLearner).length === 4)
})

t.test('status and a starting server name the step that clears a database full of history', async t => {
  const { first, etcd } = await setUp(t, SMALL_QUOTA, 1)
  // Large values leave so many free pages that a plain defragmentation may make enough room.
  for (let count = 0; count < 330; count++) await etcd.client.put('key').value('x'.repeat(20_000))
  await fill(etcd, () => 'key')
  const advice = /`lockkeeper defrag --compact`.*never compacted/
  const { stdout } = await lockkeeper('status', ...accessFlags(first))
  t.match(stdout, advice)
  t.notMatch(stdout, '`lockkeeper defrag`')
  const server = await serve(t, first)
  const banner = await until('the banner is printed', () => /Lockkeeper \S+ admits.*/s.exec(server.output())?.[0])
  t.match(banner, new RegExp(`cannot join yet.*NOSPACE.*${advice.source}`, 's'))
  t.has(await server.request('GET', '/readyz'), { status: 200, headers: { 'lockkeeper-alarm': 'NOSPACE' } })
  const { code, alarm, error } = await defrag(first, '--compact')
  t.same({ code, alarm, error }, { code: 0, alarm: 'cleared', error: undefined })
})

t.test('waits for a join in progress, unless a NOSPACE alarm blocks that join', async t => {
  const cluster = await setUp(t, SMALL_QUOTA)
  const { first, etcd } = cluster
  await serve(t, first)
  const peerUrl = await freeUrl('https')
  await until('etcd adds a learner', async () => etcd.addLearner(peerUrl))
  await until('the server adopts the learner', async () => isLocked(cluster))
  t.match(await defrag(first, '--timeout=2s'), { code: 3, error: { code: 'JoinInProgress' } })

  await fill(etcd, () => 'key')
  t.match(await defrag(first, '--compact'), { code: 0, alarm: 'cleared', members: { length: 3 } })
  t.ok(await isLocked(cluster), 'the join keeps its lock')
})

t.test('reports a full learner, and clears its alarm once it is stopped', async t => {
  const { members, first, etcd } = await setUp(t)
  const peerUrl = await freeUrl('https')
  await until('etcd adds a learner', async () => etcd.addLearner(peerUrl))
  const initialCluster = [...members.map(member => member.initialClusterEntry), `m4=${peerUrl}`]
  const learner =
    await startMember(t, { name: 'm4', peerUrl, initialCluster, state: 'existing', tls, extraArgs: SMALL_QUOTA })
  await learner.ready()
  // The first alarm can precede the write that takes the learner over its quota.
  await until('the learner is reported', async () => {
    await fill(etcd, () => 'key')
    return (await defrag(first)).error?.code === 'LearnerFull'
  })
  await learner.stop()
  t.match(await defrag(first), { code: 0, alarm: 'cleared' })
})

t.test('handles only the local member if all advertise the same client URL, as under k0s', async t => {
  // Each "host" in turn gets the shared URL, by restarting its member there.
  const sharedUrl = await freeUrl('https')
  const configs = await Promise.all(['m1', 'm2', 'm3'].map(async name =>
    ({ name, peerUrl: await freeUrl('https'), dataDir: await temporaryDirectory(t) })))
  const initialCluster = configs.map(({ name, peerUrl }) => `${name}=${peerUrl}`)
  let members: TestMember[] = []
  async function switchTo (index: number, extraArgs = SMALL_QUOTA): Promise<TestMember> {
    await Promise.all(members.map(async member => member.kill9()))
    members = await Promise.all(configs.map(async (config, position) => startMember(t, {
      ...config, ...position === index ? { clientUrl: sharedUrl } : {},
      initialCluster, tls, advertiseClientUrl: sharedUrl, extraArgs
    })))
    await Promise.all(members.map(async member => member.ready()))
    return members[index]!
  }

  const first = await switchTo(0, [])
  const { code, stdout } = await lockkeeper('defrag', ...accessFlags(first))
  t.match({ code, stdout }, { code: 0, stdout: /run `lockkeeper defrag` on .*: m[23], then m[23]\./ })
  t.same(members.map(wasDefragmented), [true, false, false])

  // All members exceed the quota that they get next, but only m1 has raised the alarm.
  const { client } = createRawClient(t, sharedUrl, tls)
  for (let count = 0; count < 50; count++) await client.put('key').value(VALUE)
  const { header } = await client.maintenance.status()
  await client.maintenance.alarm({ action: 'Activate', alarm: 'Nospace', memberID: header.member_id })
  t.match(await defrag(await switchTo(0), '--compact'), { code: 1, alarm: 'active', error: { code: 'AlarmActive' } })
  t.match(await defrag(await switchTo(1)), { code: 1, error: { code: 'AlarmActive', message: /for m3 \(\w+\)$/ } })
  t.match(await defrag(await switchTo(2)), { code: 0, alarm: 'cleared' })
})

t.test('warns that a single voter pauses service', async t => {
  const { first } = await setUp(t, [], 1)
  t.match(await lockkeeper('defrag', ...accessFlags(first)), { code: 0, stderr: /warning: this cluster has one voter/ })
})

t.test('on a full disk, deletes etcd\'s incomplete copy if it is on this host, and otherwise names it', async t => {
  const dataDir = await temporaryDirectory(t)
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=600m,mode=700', 'tmpfs', dataDir])
  t.teardown(() => { execFileSync('umount', ['--lazy', dataDir]) })
  await startServer(t, { dataDir })
  const { endpoints: [endpoint = ''], ca = '', cert = '', key = '' } = (await readServerFile(dataDir))!.etcd
  const { client } = createRawClient(t, endpoint, { ca, cert, key })
  for (let count = 0; count < 150; count++) await client.put(`key-${count}`).value(VALUE)
  const { freeBytes } = await readFreeSpace(dataDir)
  execFileSync('fallocate', ['--length', String(freeBytes - 15_000_000), join(dataDir, 'filler')])
  const listCopies = async (): Promise<string[]> =>
    (await readdir(join(dataDir, 'member/etcd/member/snap'))).filter(name => name.startsWith('db.tmp'))

  t.match(await lockkeeper('defrag', `--data-dir=${dataDir}`), { code: 1, stderr: /no room.*Deleted/ })
  t.same(await listCopies(), [])

  const access = [`--etcd-endpoints=${endpoint}`, `--etcd-ca=${ca}`, `--etcd-cert=${cert}`, `--etcd-key=${key}`]
  t.match(await lockkeeper('defrag', ...access), { code: 1, stderr: 'delete any member/snap/db.tmp.*' })
  const [copy = 'none'] = await listCopies()
  t.match((await lockkeeper('doctor', `--data-dir=${dataDir}`)).stdout, new RegExp(`DiskSpaceLow.*rm \\S+${copy}`, 's'))
})
