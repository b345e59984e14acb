/** Signatures, records and the fencing state on disk. test/long/restore runs them with etcd. */
import { execFile, spawn } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { readEvents } from '../../../../src/admission/state/history.ts'
import { ok } from '../../../../src/lib/etcd.ts'
import type { Store } from '../../../../src/lib/etcd.ts'
import { deliverFenceNotice } from '../../../../src/member/fencing/client.ts'
import { listApiUrls } from '../../../../src/member/fencing/fence.ts'
import {
  discardStaleFence, readFence, readPublishedNotices, readServedAtMs, readServiceTimesMs, recordQuorum, recordService,
  saveRecords
} from '../../../../src/member/fencing/files.ts'
import { isAuthenticNotice, signNotice } from '../../../../src/member/fencing/notice.ts'
import { NO_FENCES, readFenceState, signRecord } from '../../../../src/member/fencing/records.ts'
import { NEVER } from '../../../../src/member/fencing/rules.ts'
import { syncFenceState } from '../../../../src/member/fencing/state.ts'
import { fenceMember } from '../../../../src/member/fencing/stop-member.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readHolderUptimeMs } from '../../../../src/member/storage/holder.ts'
import { createTestApp } from '../../../support/app.ts'
import { listFlushes } from '../../support/flushes.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { ca, createMember, member, notice, NOTICE_MS, otherCa, signed, statement, writeData } from '../fixtures.ts'

const later = signed('a', 'b', NOTICE_MS + 1)
const fence = { notice, cause: 'notice' } as const

t.test('a notice does not apply to the server of an attached cluster', async t => {
  const { app } = await createTestApp(t)
  t.equal(await deliverFenceNotice(await app.listen({ host: '127.0.0.1', port: 0 }), notice), 'other-cluster')
})

t.test('a signature covers every field of a notice', async t => {
  t.ok(isAuthenticNotice(notice, ca.cert))
  t.notOk(isAuthenticNotice(notice, otherCa.cert))
  for (const field of Object.keys(notice)) t.notOk(isAuthenticNotice({ ...notice, [field]: 'c' }, ca.cert), field)
})

t.test('an RSA CA can sign a notice', async t => {
  const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs1', format: 'pem' })
  const keyFile = join(t.testdir({ key: key.toString() }), 'key')
  const { stdout } = await promisify(execFile)('openssl', ['req', '-x509', '-key', keyFile, '-subj', '/CN=ca'])
  t.ok(isAuthenticNotice(signNotice(statement, key.toString()), stdout))
})

/** Returns a store with the given JSON values, which supports range reads and puts. */
function createStore (values: Readonly<Record<string, unknown>>): Store {
  const texts = new Map(Object.entries(values).map(([key, value]) => [key, JSON.stringify(value)]))
  const readLocal: Store['readLocal'] = async ops => {
    const pairs = [...texts].map(([key, value]) =>
      ({ key, value, createRevision: 1n, modRevision: 1n, version: 1, leaseId: '0' }))
    const reads = ops.map(op => pairs.filter(({ key }) => op.op === 'range' && key.startsWith(op.prefix)))
    return ok({ revision: 1n, succeeded: true, reads })
  }
  const txn: Store['txn'] = async ({ success }) => {
    for (const op of success) if (op.op === 'put') texts.set(op.key, op.value)
    return ok({ revision: 1n, succeeded: true, reads: [] })
  }
  return { readLocal, txn } as Store
}

t.test('only records that the cluster\'s CA signed are delivered', async t => {
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), { clusterId: 'b' })
  const addresses = { peerUrls: ['https://m1:2380'], servers: [] }
  const record = signRecord(notice, addresses, ca.key)
  const read = async (values: Record<string, unknown>): Promise<unknown> =>
    syncFenceState(memberDir, { ...member, clusterId: 'b' }, createStore(values))
  t.same(await read({ 'fences/a': { ...record, servers: ['https://victim'] } }), NO_FENCES)
  t.same(await read({ 'fences/a': signRecord(notice, addresses, otherCa.key), 'conflicts/a': notice }), NO_FENCES)
  t.same(await read({ 'fences/a': record, 'fences/copy': record }), { ...NO_FENCES, records: [record] })
  t.match(await read({ 'fences/a': record, 'conflicts/a': notice }), { conflicts: [{ clusterId: 'a', ...addresses }] })
})

t.test('an alert outlasts a `fence` that has replaced the notice, but has failed', async t => {
  const record = signRecord(later, { peerUrls: [], servers: [] }, ca.key)
  const store = createStore({ 'fences/a': record, 'conflicts/a': notice })
  t.match(await readFenceState(store, 'b', ca.cert), { value: { conflicts: [{ clusterId: 'a' }] } })
})

t.test('a record that a client has deleted or replaced with an older one is restored', async t => {
  const restored = { ...member, clusterId: 'b' }
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), restored)
  const [older, record] = [notice, later].map(each => signRecord(each, { peerUrls: [], servers: [] }, ca.key))
  await syncFenceState(memberDir, restored, createStore({ 'fences/a': record }))
  for (const store of [createStore({}), createStore({ 'fences/a': older })]) {
    await syncFenceState(memberDir, restored, store)
    t.match(await readFenceState(store, 'b', ca.cert), { value: { records: [record] } })
  }
})

t.test('an undone fence enters the history once its cluster runs again', async t => {
  const unfenced = { ...member, clusterId: 'b' }
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), unfenced)
  const record = { ...signRecord(notice, { peerUrls: [], servers: [] }, ca.key), unfencedBy: 'carol@m1' }
  await saveRecords(memberDir, unfenced, [record])
  const store = createStore({})
  for (let sync = 0; sync < 2; sync++) await syncFenceState(memberDir, unfenced, store)
  const event = { at: notice.issuedAt, action: 'unfence', actor: 'carol@m1', subject: 'a', reason: undefined }
  t.strictSame(await readEvents(store), ok([event]))
})

t.test('a rejoin does not carry the records of the loser into the winner', async t => {
  const loser = { ...member, clusterId: 'b' }
  const memberDir = await createMember(new MemberDir(scratchDirectory(t)), loser)
  const values = { 'fences/a': signRecord(notice, { peerUrls: [], servers: [] }, ca.key) }
  await syncFenceState(memberDir, loser, createStore(values))
  await createMember(memberDir)
  const winner = createStore({})
  await syncFenceState(memberDir, loser, winner) // The old server is still running.
  t.same(await winner.readLocal([{ op: 'range', prefix: '' }], { timeoutMs: 0 }),
    ok({ revision: 1n, succeeded: true, reads: [[]] }))
  t.same(await syncFenceState(memberDir, member, createStore(values)), NO_FENCES, 'nor would it publish one')
})

t.test('fencing kills the process that has locked the database, and no other', async t => {
  const root = scratchDirectory(t)
  const [dataDir, otherDir] = [join(root, 'own'), join(root, 'other')]
  await createMember(new MemberDir(dataDir))
  const start = async (script: string, path: string): Promise<ReturnType<typeof spawn>> => {
    const child = spawn('sh', ['-c', `exec 9< "$0"; ${script}; echo; exec cat`, path])
    t.teardown(() => child.kill())
    await once(child.stdout, 'data')
    return child
  }
  const database = await writeData(dataDir, '')
  const etcd = await start('flock 9', database)
  const bystanders = [await start('true', database), await start('flock 9', await writeData(otherDir, ''))]
  const exited = once(etcd, 'exit')
  const uptimeMs = await readHolderUptimeMs(join(dataDir, 'etcd')) ?? NaN
  t.ok(uptimeMs > -1_000 && uptimeMs < process.uptime() * 1_000, 'the holder started after this process')
  await fenceMember(new MemberDir(dataDir), member, fence)
  t.same(await exited, [null, 'SIGKILL'])
  for (const child of bystanders) {
    child.stdin?.end()
    t.same(await once(child, 'exit'), [0, null])
  }
})

t.test('the join API is also tried on the hosts of the peers', async t => {
  t.same(listApiUrls({ servers: ['https://m1:8443'], peerUrls: ['https://[fd00::2]:2380'] }),
    ['https://m1:8443', 'https://[fd00::2]:9443', 'https://[fd00::2]:8443'])
})

t.test('a fence applies only to the member and the cluster that it names', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  await fenceMember(memberDir, member, fence)
  t.same(await readFence(memberDir, member), fence)
  t.equal(await readFence(memberDir, { ...member, clusterId: 'b' }), undefined)
  t.equal(await readFence(memberDir, { ...member, memberId: '2' }), undefined)
})

t.test('a fence that is stored already is flushed, because its writer may not have finished', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  await fenceMember(memberDir, member, fence)
  t.same(await listFlushes(memberDir.path, async () => fenceMember(memberDir, member, fence)), ['fenced.json', '.'])
})

t.test('only the fence of an earlier member is discarded', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  await fenceMember(memberDir, member, fence)
  await discardStaleFence(memberDir, member)
  t.ok(existsSync(memberDir.join('fenced.json')))
  await discardStaleFence(memberDir, { ...member, memberId: '2' })
  t.notOk(existsSync(memberDir.join('fenced.json')))
})

t.test('the service record never goes back, and belongs to one cluster', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  for (const servedAtMs of [200, 100]) await recordService(memberDir, member, servedAtMs)
  t.equal(await readServedAtMs(memberDir, member), 200)
  t.equal(await readServedAtMs(memberDir, { ...member, clusterId: 'b' }), NEVER)
})

t.test('issuing a notice counts as serving', async t => {
  const [dataDir, restored] = [scratchDirectory(t), { ...member, clusterId: 'b' }]
  await saveRecords(new MemberDir(dataDir), restored, [signRecord(notice, { peerUrls: [], servers: [] }, ca.key)])
  t.equal(await readServedAtMs(new MemberDir(dataDir), restored), NOTICE_MS)
})

t.test('a service record from a clock that was ahead is ignored, and then replaced', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  writeFileSync(memberDir.join('served.json'), JSON.stringify({ clusterId: 'a', servedAtMs: 4e12 }))
  t.equal(await readServedAtMs(memberDir, member), NEVER)
  await recordService(memberDir, member, 100)
  await recordService(memberDir, member, 4e12)
  t.same(await readServiceTimesMs(memberDir, member), [100])
})

t.test('a notice from a clock that was ahead does not count as serving, and a new one replaces it', async t => {
  const [dataDir, restored] = [scratchDirectory(t), { ...member, clusterId: 'b' }]
  const addresses = { peerUrls: [], servers: [] }
  await saveRecords(new MemberDir(dataDir), restored, [signRecord(signed('a', 'b', 4e12), addresses, ca.key)])
  t.equal(await readServedAtMs(new MemberDir(dataDir), restored), NEVER)
  await saveRecords(new MemberDir(dataDir), restored, [signRecord(notice, addresses, ca.key)])
  t.same(await readPublishedNotices(new MemberDir(dataDir), restored), [notice])
})

t.test('a member that is fenced before it starts reports a quorum from its previous run', async t => {
  const cases = [[NOTICE_MS - 1, undefined], [NOTICE_MS + 1, true], [4e12, undefined]] as const
  for (const [quorumAtMs, hadQuorum] of cases) {
    const memberDir = new MemberDir(scratchDirectory(t))
    await recordQuorum(memberDir, member, quorumAtMs)
    await recordService(memberDir, member, 100)
    await fenceMember(memberDir, member, fence)
    t.equal((await readFence(memberDir, member))?.hadQuorum, hadQuorum)
  }
})
