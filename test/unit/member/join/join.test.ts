/** Runs the join phases against a stub server. These tests never start an etcd member. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { createServer } from 'node:tls'
import t from 'tap'
import type { Test } from 'tap'
import { quoteShellArg } from '../../../../src/lib/sanitize.ts'
import { findFreePort } from '../../../../src/member/etcd/free-port.ts'
import { isListening } from '../../../../src/member/etcd/urls.ts'
import type { JoinEvent } from '../../../../src/member/events.ts'
import type { JoinOptions } from '../../../../src/member/join/context.ts'
import { joinCluster } from '../../../../src/member/join/join.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { isMemberDirReserved, readMemberFile } from '../../../../src/member/state/member-file.ts'
import { createCa, issueCertificate } from '../../../../src/pki/certificates.ts'
import { caKeyFile, locateMemberCas } from '../../../../src/pki/trust/layout.ts'
import { storeCas } from '../../../../src/pki/trust/member-store.ts'
import { interceptFlushes, listCrashStates, listTempFiles } from '../../support/flushes.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { startStubServer } from '../../../support/joiner.ts'
import type { StubResponse } from '../../../support/joiner.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { joinPlatform } from '../fixtures.ts'

const peerUrl = `http://127.0.0.1:${await findFreePort()}`
const GRANT = { memberId: 'ab', clusterId: 'cd', initialCluster: ['m1=http://m1:2380', `m2=${peerUrl}`] }
const ADMIT: StubResponse = [200, { verdict: 'admit', etcd: { flags: { 'heartbeat-interval': '200' } } }]

/** Sets up a joiner with the systemd runner. In `responses`, `abort` interrupts the joiner during that request. */
async function setUp (t: Test, responses: ReadonlyArray<StubResponse | 'abort'>) {
  const controller = new AbortController()
  const abort = (): void => { controller.abort() }
  const { token, requests } = await startStubServer(t, responses.map(entry => entry === 'abort' ? abort : entry))
  const dataDir = scratchDirectory(t)
  const etcdEnvFile = join(dataDir, 'etcd.env')
  const events: JoinEvent[] = []
  const options: JoinOptions = {
    name: 'm2',
    peerUrl,
    dataDir,
    etcdEnvFile,
    token: async () => token,
    platformFor: joinPlatform,
    signal: controller.signal,
    onEvent: event => { events.push(event) }
  }
  return { options, dataDir, etcdEnvFile, requests, events }
}

t.test('requests a membership only after preflight passes', async t => {
  const unreachable: StubResponse = [200, { verdict: 'wait', reason: 'JoinerUnreachable' }, { 'retry-after': '0' }]
  const { options, requests, events } = await setUp(t, [unreachable, ADMIT, [200, GRANT]])
  await joinCluster(options)
  t.same(requests, ['dry-run', 'dry-run', 'join'])
  t.same(events.map(({ kind }) => kind), ['requesting', 'waiting', 'admitted', 'prepared'])
  t.match(events[1], { reason: 'JoinerUnreachable', detail: '--peer-url' })
})

t.test('configures etcd for the existing cluster and releases the peer port', async t => {
  const { options, dataDir, etcdEnvFile } = await setUp(t, [ADMIT, [200, GRANT]])
  await joinCluster(options)
  const environment = await readFile(etcdEnvFile, 'utf8')
  t.match(environment, 'ETCD_INITIAL_CLUSTER_STATE=existing\n')
  t.match(environment, `ETCD_INITIAL_CLUSTER=${GRANT.initialCluster.join(',')}\n`)
  t.match(environment, 'ETCD_HEARTBEAT_INTERVAL=200\n')
  t.match(await readMemberFile(new MemberDir(dataDir)), { phase: 'started', memberId: 'ab' })
  t.equal(await isListening(peerUrl), false)
})

t.test('keeps the directory reserved after a refusal', async t => {
  const { options, dataDir } = await setUp(t, [[409, { reason: 'NameInUse' }]])
  await t.rejects(joinCluster(options), { code: 'NameInUse' })
  t.equal(await readMemberFile(new MemberDir(dataDir)), undefined)
  t.equal(isMemberDirReserved(new MemberDir(dataDir)), true)
})

t.test('sends no further requests after an abort during preflight', async t => {
  const { options, requests } = await setUp(t, ['abort'])
  await t.rejects(joinCluster(options), { code: 'Interrupted' })
  t.same(requests, ['dry-run'])
})

t.test('rolls back a member that an aborted request added', async t => {
  const resume: StubResponse = [200, { verdict: 'resume' }]
  const { options, requests, events } = await setUp(t, [ADMIT, 'abort', resume, [200, GRANT], [204, '']])
  await t.rejects(joinCluster(options), { code: 'Interrupted' })
  t.same(requests, ['dry-run', 'join', 'dry-run', 'join', 'delete'])
  t.same(events.at(-1), { kind: 'rolled-back', memberId: 'ab' })
})

t.test('rolls back a member whose admission was lost until the timeout', async t => {
  const resume: StubResponse = [200, { verdict: 'resume' }]
  const { options, events } = await setUp(t, [ADMIT, [504, ''], resume, [200, GRANT], [204, '']])
  await t.rejects(joinCluster({ ...options, timeoutMs: 1 }), { code: 'Timeout' })
  t.same(events.at(-1), { kind: 'rolled-back', memberId: 'ab' })
})

t.test('chooses the peer URL again if it was guessed while no server responded', async t => {
  const wrongScheme: StubResponse = [400, { reason: 'BadPeerAddress' }]
  const full: StubResponse = [409, { reason: 'ClusterFull' }]
  const responses: StubResponse[] = [[502, ''], wrongScheme, wrongScheme, ADMIT, ADMIT, full]
  const check = await setUp(t, responses)
  await joinCluster({ ...check.options, peerUrl: undefined, checkOnly: true })
  t.match(check.events.at(-1), { kind: 'preflight-passed', peerUrl: /^http:/ })

  const { options, events } = await setUp(t, responses)
  await t.rejects(joinCluster({ ...options, peerUrl: undefined }), { code: 'ClusterFull' })
  t.match(events.findLast(({ kind }) => kind === 'requesting'), { peerUrl: /^http:/ })
})

t.test('a 404 confirms a rollback only if it comes from the join API', async t => {
  const resume: StubResponse = [200, { verdict: 'resume' }]
  for (const [body, kind] of [[{ reason: 'NotFound' }, 'rolled-back'], ['no route', 'rollback-failed']] as const) {
    const { options, events } = await setUp(t, [ADMIT, 'abort', resume, [200, GRANT], [404, body]])
    await t.rejects(joinCluster(options), { code: 'Interrupted' })
    t.same(events.at(-1), { kind, memberId: 'ab' })
  }
})

t.test('does not repeat an aborted request that added no member', async t => {
  const { options, requests } = await setUp(t, [ADMIT, 'abort', ADMIT])
  await t.rejects(joinCluster(options), { code: 'Interrupted' })
  t.same(requests, ['dry-run', 'join', 'dry-run'])
})

t.test('rolls back a member whose peer closes the connection after the handshake', async t => {
  const ca = await createCa('ca')
  const tls = await issueCertificate(ca, { commonName: 'm1', names: ['127.0.0.1'], usages: ['server'] })
  const peer = createServer(tls, socket => { socket.destroy() }).listen(0, '127.0.0.1')
  t.teardown(() => { peer.close() })
  await once(peer, 'listening')
  const url = `https://127.0.0.1:${(peer.address() as AddressInfo).port}`
  const grant = { ...GRANT, initialCluster: [`m1=${url}`, `m2=${peerUrl}`] }
  const { options, etcdEnvFile, events } = await setUp(t, [ADMIT, [200, grant], [204, '']])
  await t.rejects(joinCluster(options), { code: 'CertificateRejected', message: /source NAT/ })
  t.same(events.at(-1), { kind: 'rolled-back', memberId: 'ab' })
  t.equal(existsSync(etcdEnvFile), false)
})

t.test('rolls back the membership if the CA cannot be stored', async t => {
  const grant = { ...GRANT, ca: { cert: btoa('certificate') } }
  const gone: StubResponse = [404, { reason: 'NotFound' }]
  const { options, dataDir, etcdEnvFile, events } = await setUp(t, [ADMIT, [200, grant], [204, ''], gone])
  await writeFile(join(dataDir, 'pki'), 'not a directory')
  await t.rejects(joinCluster(options), { message: /\/pki\// })
  t.same(events.at(-1), { kind: 'rolled-back', memberId: 'ab' })
  t.match(await readMemberFile(new MemberDir(dataDir)), { phase: 'intended' })
  t.equal(existsSync(etcdEnvFile), false)
})

t.test('the CAs of a former cluster go out of use, even if the new cluster grants none', async t => {
  const { options, dataDir, events } = await setUp(t, [ADMIT, [200, GRANT]])
  const memberDir = new MemberDir(dataDir)
  await storeCas(memberDir, { ca: await createCa('etcd-ca'), clusterCa: undefined })
  const former = { memberId: '1', clusterId: 'a', clientUrl: await freeUrl() }
  await writeMemberFile(memberDir, { node: 'm2', peerUrl, phase: 'joined', ...former })
  await joinCluster(options)
  t.strictSame(Object.values(locateMemberCas(memberDir).etcd).filter(existsSync), [])
  t.ok(events.some(event => event.kind === 'warning' && event.code === 'CaKeysSetAside'))
})

t.test('rejects and rolls back a membership whose initial cluster has an unsafe peer URL', async t => {
  for (const url of ['http://m1:2380?\u2028ETCD_FORCE_NEW_CLUSTER=true', 'http://[fe80::1%25eth0]:2380']) {
    const dryRun = { verdict: 'admit', reachableMembers: [{ peerURLs: [url] }] }
    const grant = { ...GRANT, initialCluster: [`m1=${url}`, `m2=${peerUrl}`] }
    const { options, etcdEnvFile, events } = await setUp(t, [[200, dryRun], [200, grant], [204, '']])
    await t.rejects(joinCluster(options), { code: 'UnsafePeerURL', message: /m1=.*etcdctl member update/s })
    t.same(events.at(-1), { kind: 'rolled-back', memberId: 'ab' })
    t.equal(existsSync(etcdEnvFile), false)
  }
})

t.test('accepts its own name in the initial cluster, even if other members would get its ID instead', async t => {
  const grant = { ...GRANT, initialCluster: ['m1=http://m1:2380', `m 2=${peerUrl}`] }
  const { options, etcdEnvFile } = await setUp(t, [ADMIT, [200, grant]])
  await joinCluster({ ...options, name: 'm 2' })
  t.equal(existsSync(etcdEnvFile), true)
})

t.test('refuses to write the environment file if the service\'s environment would override it', async t => {
  const { options } = await setUp(t, [])
  process.env['ETCD_CONFIG_FILE'] = '/etc/etcd.yml'
  t.teardown(() => { delete process.env['ETCD_CONFIG_FILE'] })
  await t.rejects(joinCluster(options), { code: 'EtcdFlagForbidden' })
})

t.test('recommends rejoining in the same directory, which the installer does not manage', async t => {
  const { options, dataDir } = await setUp(t, [])
  const ids = { memberId: 'ab', clusterId: 'c' }
  await writeMemberFile(new MemberDir(dataDir), { node: 'm2', peerUrl, clientUrl: peerUrl, phase: 'left', ...ids })
  const message = `lockkeeper join --data-dir ${quoteShellArg(dataDir)} --move-aside ab `
  const expected = { code: 'MemberRemoved', message }
  await t.rejects(joinCluster(options), expected)
  await t.rejects(joinCluster({ ...options, etcdEnvFile: undefined }), expected)
})

t.test('refuses to start data that is behind the original that an earlier start found', async t => {
  const { options, dataDir, etcdEnvFile } = await setUp(t, [])
  const walDir = join(dataDir, 'etcd', 'member', 'wal')
  await mkdir(walDir, { recursive: true })
  await writeFile(join(walDir, '0.wal'), '')
  const ids = { memberId: 'ab', clusterId: 'cd' }
  const original = { url: 'https://10.0.0.2:2379', raftIndex: 100 }
  await writeMemberFile(new MemberDir(dataDir),
    { node: 'm2', peerUrl, clientUrl: peerUrl, phase: 'joined', ...ids, original })
  await t.rejects(joinCluster(options), { code: 'DataCloned', message: original.url })
  t.equal(existsSync(etcdEnvFile), false)
})

t.test('--check sends one dry run and writes no state', async t => {
  const { options, dataDir, requests, events } = await setUp(t, [ADMIT])
  await joinCluster({ ...options, checkOnly: true })
  t.same(requests, ['dry-run'])
  t.match(events, [{ kind: 'preflight-passed', node: 'm2', peerUrl }])
  t.equal(isMemberDirReserved(new MemberDir(dataDir)), false)
})

t.test('has its secret on disk before the first request, and flushes nothing while it waits', async t => {
  const queued: StubResponse = [503, { reason: 'Queued' }, { 'retry-after': '0' }]
  const responses: StubResponse[] = [queued, ADMIT, queued, queued, [200, GRANT]]
  const { options, dataDir, requests } = await setUp(t, responses)
  const flushes: Array<{ readonly path: string, readonly requestCount: number }> = []
  await interceptFlushes(dataDir, async () => joinCluster(options), path => {
    flushes.push({ path, requestCount: requests.length })
  })
  t.same([...new Set(flushes.map(({ requestCount }) => requestCount))], [0, responses.length])
  const earlyPaths = flushes.filter(({ requestCount }) => requestCount === 0).map(({ path }) => path)
  t.match(earlyPaths.slice(-2), [/^member\.json/, /^\.$/])
})

t.test('a member that rejoins after data loss keeps its CA key through a power failure', async t => {
  const ca = await createCa('etcd-ca')
  // The token is exhausted by now, so the server sends no key.
  const responses: StubResponse[] = [ADMIT, [200, { ...GRANT, ca: { cert: btoa(ca.cert) } }]]
  const { options, dataDir } = await setUp(t, responses)
  const memberDir = new MemberDir(dataDir)
  await storeCas(memberDir, { ca, clusterCa: undefined })
  const lostMember = { node: 'm2', peerUrl, clientUrl: 'http://127.0.0.1:1', memberId: 'aa', clusterId: 'cd' }
  await writeMemberFile(memberDir, { ...lostMember, phase: 'joined' })

  for (const path of await listCrashStates(t, dataDir, async () => joinCluster(options))) {
    const { token } = await startStubServer(t, responses)
    await joinCluster({ ...options, dataDir: path, etcdEnvFile: join(path, 'etcd.env'), token: async () => token })
    t.equal(await readFile(caKeyFile({ path }), 'utf8'), ca.key)
    t.same(listTempFiles(path), [])
  }
})
