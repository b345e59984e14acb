/** Fence notices, and the rule by which a member obeys them. test/long/restore runs them with etcd. */
import { execFile, spawn } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Test } from 'tap'
import { ok } from '../../../../src/admission/ports.ts'
import type { Store } from '../../../../src/admission/ports.ts'
import type { FenceNotice } from '../../../../src/api/schemas.ts'
import { readHolderUptimeMs } from '../../../../src/member/etcd/holder.ts'
import { deliverFenceNotice } from '../../../../src/member/fencing/client.ts'
import {
  discardStaleFence, dismissNotice, findNotice, listApiUrls, readFence, receiveNotice
} from '../../../../src/member/fencing/fence.ts'
import { isSignedByCa, signNotice } from '../../../../src/member/fencing/notice.ts'
import { fenceRoutes } from '../../../../src/member/fencing/plugin.ts'
import type { FenceRoutesOptions } from '../../../../src/member/fencing/plugin.ts'
import { NO_FENCES, readFenceState, signRecord } from '../../../../src/member/fencing/records.ts'
import { decideNotice, NO_HISTORY, supersedeEarlierRestore } from '../../../../src/member/fencing/rules.ts'
import type { MemberFacts, QuorumHistory } from '../../../../src/member/fencing/rules.ts'
import { syncFenceState } from '../../../../src/member/fencing/state.ts'
import { writeClusterCache } from '../../../../src/member/state/cluster-cache.ts'
import { createTestApp } from '../../../support/app.ts'
import { ca, createMember, member, notice, otherCa, statement, writeData } from '../fixtures.ts'

const HOUR_MS = 3_600_000
const SERVING: QuorumHistory = { quorum: 'present', observedForMs: HOUR_MS, sinceLostMs: Infinity }
const forced = signNotice({ ...statement, isForced: true }, ca.key)

async function startServer (t: Test, overrides: Partial<FenceRoutesOptions['fencer']>): Promise<string> {
  const { app } = await createTestApp(t)
  await app.register(fenceRoutes, {
    fencer: { report: async () => ({ notices: [] }), receiveNotice: async () => 'undecided', ...overrides }
  })
  return app.listen({ host: '127.0.0.1', port: 0 })
}

t.test('a notice does not apply to the server of an attached cluster', async t => {
  const { app } = await createTestApp(t)
  t.equal(await deliverFenceNotice(await app.listen({ host: '127.0.0.1', port: 0 }), notice), 'other-cluster')
})

t.test('a signature covers every field of a notice', async t => {
  t.ok(isSignedByCa(notice, ca.cert))
  t.notOk(isSignedByCa(notice, otherCa.cert))
  for (const field of Object.keys(notice)) t.notOk(isSignedByCa({ ...notice, [field]: 'c' }, ca.cert), field)
})

t.test('an RSA CA can sign a notice', async t => {
  const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs1', format: 'pem' })
  const keyFile = join(t.testdir({ key: key.toString() }), 'key')
  const { stdout } = await promisify(execFile)('openssl', ['req', '-x509', '-key', keyFile, '-subj', '/CN=ca'])
  t.ok(isSignedByCa(signNotice(statement, key.toString()), stdout))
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

t.test('a member obeys a notice unless its cluster is serving', async t => {
  const newServer = { observedForMs: 0 }
  const unfenced = [{ clusterId: 'a', supersededBy: 'b', forcedAt: forced.issuedAt }]
  const cases: ReadonlyArray<readonly [string, FenceNotice, Partial<MemberFacts>, string]> = [
    ['serving', notice, {}, 'refused'],
    ['serving, but the notice is forced', forced, {}, 'fenced'],
    ['starting', notice, { ...NO_HISTORY, etcdUptimeMs: 0 }, 'fenced'],
    ['rebooted 59 s ago', notice, { observedForMs: 58_000, etcdUptimeMs: 59_000 }, 'fenced'],
    ['rebooted a minute ago', notice, { observedForMs: 58_000, etcdUptimeMs: 60_000 }, 'refused'],
    ['without quorum', notice, { quorum: 'lost' }, 'fenced'],
    ['regained quorum 59 s ago', notice, { sinceLostMs: 59_000 }, 'fenced'],
    ['regained quorum a minute ago', notice, { sinceLostMs: 60_000 }, 'refused'],
    ['in an election', notice, { quorum: 'unknown' }, 'undecided'],
    ['restarting beside its server', notice, { quorum: 'unknown', etcdUptimeMs: 0 }, 'undecided'],
    ['just restarted beside its server', notice, { etcdUptimeMs: 1_000 }, 'refused'],
    ['serving beside a new server', notice, newServer, 'refused'],
    ['not yet seen by a new server', notice, { ...newServer, quorum: 'unknown' }, 'undecided'],
    ['starting after a refusal', notice, { ...NO_HISTORY, etcdUptimeMs: 0, dismissed: [notice] }, 'undecided'],
    ['without quorum after a refusal', notice, { quorum: 'lost', dismissed: [notice] }, 'undecided'],
    ['forced after a refusal', forced, { dismissed: [notice] }, 'fenced'],
    ['unfenced', forced, { etcdUptimeMs: 0, ...newServer, dismissed: unfenced }, 'refused'],
    ['unfenced, and forced again', { ...forced, issuedAt: '2026-01-02' }, { dismissed: unfenced }, 'fenced'],
    ['superseded by another', { ...notice, supersededBy: 'c' }, { quorum: 'lost', dismissed: [notice] }, 'fenced']
  ]
  for (const [name, received, facts, expected] of cases) {
    t.equal(decideNotice(received, { ...SERVING, etcdUptimeMs: HOUR_MS, dismissed: [], ...facts }), expected, name)
  }
})

t.test('only a notice that its own CA signed for its own cluster fences a member', async t => {
  const dataDir = await createMember(t.testdir())
  const url = await startServer(t, { receiveNotice: async received => receiveNotice(dataDir, received, NO_HISTORY) })
  t.equal(await deliverFenceNotice(url, signNotice(statement, otherCa.key)), 'bad-signature')
  t.equal(await deliverFenceNotice(url, signNotice({ ...statement, clusterId: 'c' }, ca.key)), 'other-cluster')
  t.equal(await readFence(dataDir, member), undefined)
  t.equal(await deliverFenceNotice(url, notice), 'fenced')
  t.same(await readFence(dataDir, member), notice)
  t.equal(await readFence(dataDir, { ...member, clusterId: 'b' }), undefined, 'a rejoined member is not fenced')
})

t.test('a member of an attached cluster is never fenced', async t => {
  const dataDir = await createMember(t.testdir(), { standalone: false })
  t.equal(await receiveNotice(dataDir, forced, NO_HISTORY), 'other-cluster')
})

t.test('a refusal also holds at the next start', async t => {
  const dataDir = await createMember(t.testdir())
  const url = await startServer(t, { receiveNotice: async received => receiveNotice(dataDir, received, SERVING) })
  t.equal(await deliverFenceNotice(url, notice), 'refused')
  t.equal(await receiveNotice(dataDir, notice, NO_HISTORY), 'undecided')
  t.equal(await readFence(dataDir, member), undefined)
})

t.test('a refusal by the other members lifts a fence, unless it is forced', async t => {
  const dataDir = await createMember(t.testdir())
  await receiveNotice(dataDir, notice, NO_HISTORY)
  await syncFenceState(dataDir, member, createStore({ 'conflicts/b': signNotice(statement, otherCa.key) }))
  t.same(await readFence(dataDir, member), notice, 'a forged refusal does not')
  await syncFenceState(dataDir, member, createStore({ 'conflicts/b': notice }))
  t.equal(await readFence(dataDir, member), undefined)
  await receiveNotice(dataDir, forced, NO_HISTORY)
  await syncFenceState(dataDir, member, createStore({ 'conflicts/b': forced }))
  t.same(await readFence(dataDir, member), forced)
})

t.test('a member that joins after the conflict was resolved ignores the loser\'s notice too', async t => {
  const dataDir = await createMember(t.testdir())
  const counter = signNotice({ ...statement, clusterId: 'b', supersededBy: 'a', isForced: true }, ca.key)
  const store = createStore({ 'fences/b': signRecord(counter, { peerUrls: [], servers: [] }, ca.key) })
  await syncFenceState(dataDir, member, store)
  t.equal(await receiveNotice(dataDir, notice, NO_HISTORY), 'undecided')
})

t.test('a forced notice replaces an unforced one, and is not replaced by it', async t => {
  const dataDir = await createMember(t.testdir())
  for (const received of [notice, forced, notice]) await receiveNotice(dataDir, received, NO_HISTORY)
  t.same(await readFence(dataDir, member), forced)
})

t.test('only records that the cluster\'s CA signed are delivered', async t => {
  const dataDir = await createMember(t.testdir(), { clusterId: 'b' })
  const addresses = { peerUrls: ['https://m1:2380'], servers: [] }
  const record = signRecord(notice, addresses, ca.key)
  const read = async (values: Record<string, unknown>): Promise<unknown> =>
    syncFenceState(dataDir, { ...member, clusterId: 'b' }, createStore(values))
  t.same(await read({ 'fences/a': { ...record, servers: ['https://victim'] } }), NO_FENCES)
  t.same(await read({ 'fences/a': signRecord(notice, addresses, otherCa.key), 'conflicts/a': notice }), NO_FENCES)
  t.same(await read({ 'fences/a': record, 'fences/copy': record }), { ...NO_FENCES, records: [record] })
  t.match(await read({ 'fences/a': record, 'conflicts/a': notice }), { conflicts: [{ clusterId: 'a', ...addresses }] })
})

t.test('a record that a client has deleted or replaced with an older one is restored', async t => {
  const restored = { ...member, clusterId: 'b' }
  const dataDir = await createMember(t.testdir(), restored)
  const [older, record] = [notice, forced].map(signed => signRecord(signed, { peerUrls: [], servers: [] }, ca.key))
  await syncFenceState(dataDir, restored, createStore({ 'fences/a': record }))
  for (const store of [createStore({}), createStore({ 'fences/a': older })]) {
    await syncFenceState(dataDir, restored, store)
    t.match(await readFenceState(store, 'b', ca.cert), { value: { records: [record] } })
  }
})

t.test('a rejoin does not carry the records of the loser into the winner', async t => {
  const loser = { ...member, clusterId: 'b' }
  const dataDir = await createMember(t.testdir(), loser)
  const values = { 'fences/a': signRecord(forced, { peerUrls: [], servers: [] }, ca.key) }
  await syncFenceState(dataDir, loser, createStore(values))
  await createMember(dataDir)
  const winner = createStore({})
  await syncFenceState(dataDir, loser, winner) // The old server is still running.
  t.same(await winner.readLocal([{ op: 'range', prefix: '' }], { timeoutMs: 0 }),
    ok({ revision: 1n, succeeded: true, reads: [[]] }))
  t.same(await syncFenceState(dataDir, member, createStore(values)), NO_FENCES, 'nor would it publish one')
})

t.test('a fence that was undone cannot be replayed against a member that joins later', async t => {
  const root = t.testdir()
  const [unfenced, joined] = [await createMember(join(root, 'old')), await createMember(join(root, 'new'))]
  const dismissal = { clusterId: 'a', supersededBy: 'b', forcedAt: forced.issuedAt }
  const store = createStore({ 'dismissals/forged': { dismissal, signature: forced.signature } })
  t.same(await syncFenceState(joined, member, store), NO_FENCES)
  await dismissNotice(unfenced, forced)
  for (const dataDir of [unfenced, joined]) await syncFenceState(dataDir, member, store)
  t.equal(await receiveNotice(joined, forced, SERVING), 'refused')
})

t.test('a member polls the external URL, but no former server, and skips forged or dismissed notices', async t => {
  const dataDir = await createMember(t.testdir())
  const notices = [signNotice(statement, otherCa.key), notice]
  const url = await startServer(t, { report: async () => ({ notices }) })
  await writeClusterCache(dataDir, { settings: {}, servers: [url] })
  t.equal(await findNotice(dataDir, member), undefined)
  await writeClusterCache(dataDir, { settings: { 'external-url': url }, servers: [] })
  t.same(await findNotice(dataDir, member), notice)

  await receiveNotice(dataDir, notice, NO_HISTORY)
  await dismissNotice(dataDir, notice)
  await discardStaleFence(dataDir, member)
  t.notOk(existsSync(join(dataDir, 'fenced.json')))
  t.equal(await findNotice(dataDir, member), undefined)
})

t.test('fencing kills the process that has locked the database, and no other', async t => {
  const root = t.testdir()
  const [dataDir, otherDir] = [join(root, 'own'), join(root, 'other')]
  await createMember(dataDir)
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
  await receiveNotice(dataDir, forced, SERVING)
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

t.test('of two restores of the same cluster, the later one fences the earlier one', async t => {
  const later = { ...forced, supersededBy: 'c', peerUrl: 'https://m8:2380', issuedAt: '2026-02-01T00:00:00.000Z' }
  t.same(supersedeEarlierRestore(notice, 'c', [later]),
    { clusterId: 'b', supersededBy: 'c', peerUrl: later.peerUrl, issuedAt: later.issuedAt, isForced: false })
  t.equal(supersedeEarlierRestore(later, 'b', [notice]), undefined, 'not the other way around')
  t.equal(supersedeEarlierRestore(notice, 'b', [later, notice]), undefined, 'not itself')
  t.equal(supersedeEarlierRestore(notice, 'c', [later, { ...later, clusterId: 'b' }]), undefined, 'only once')
  t.equal(supersedeEarlierRestore({ ...notice, clusterId: 'f' }, 'c', [later]), undefined, 'not an unrelated one')
  t.equal(supersedeEarlierRestore(notice, 'd', [later]), undefined, 'not on behalf of an ancestor')
})
