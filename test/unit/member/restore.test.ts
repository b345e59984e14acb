/** Fencing, the commit of a staged restore, and the safety rules. test/long/restore runs them with etcd. */
import { execFile, spawn } from 'node:child_process'
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import type { Test } from 'tap'
import { deliverFenceNotice, fetchFenceNotices } from '../../../src/api/fences.ts'
import { chooseRevision } from '../../../src/etcd/process/etcdutl.ts'
import type { Fencing } from '../../../src/http/deps.ts'
import { describeRestore, findBlockers } from '../../../src/member/restore/rules.ts'
import type { RestoreFacts } from '../../../src/member/restore/rules.ts'
import { storeCas } from '../../../src/member/certificates.ts'
import { writeClusterCache } from '../../../src/member/cluster-cache.ts'
import { applyNotice, enforceFence, listApiUrls, readFence } from '../../../src/member/fencing/fence.ts'
import { isSignedByCa, signNotice } from '../../../src/member/fencing/notice.ts'
import {
  checkRestoreComplete, commitRestore, completeRestore, stagingPath, writeRestoreRecord
} from '../../../src/member/restore/commit.ts'
import type { SurveyedCluster } from '../../../src/member/restore/survey.ts'
import { readMemberFile, writeMemberFile } from '../../../src/member/state-file.ts'
import type { MemberFile } from '../../../src/member/state-file.ts'
import { createCa } from '../../../src/pki/certificates.ts'
import { findRival, NO_FENCING } from '../../../src/server/fencing.ts'
import { createTestApp } from '../../support/app.ts'

const [ca, otherCa] = [await createCa('etcd-ca'), await createCa('etcd-ca')]
const statement = { clusterId: 'a', supersededBy: 'b', restoredOn: 'm9', restoredAt: '2026-01-01T00:00:00.000Z' }
const notice = signNotice(statement, ca.key)
const member: MemberFile = {
  node: 'm1', peerUrl: 'https://m1:2380', clientUrl: 'https://m1:2379', phase: 'joined', clusterId: 'a', standalone: true
}

async function createMember (dataDir: string, fields: Partial<MemberFile> = {}, { cert, key } = ca): Promise<string> {
  await writeMemberFile(dataDir, { ...member, ...fields })
  await storeCas(dataDir, { ca: { cert, key }, clusterCa: undefined })
  return dataDir
}

async function writeData (dataDir: string, content: string): Promise<string> {
  const path = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await mkdir(dirname(path), { recursive: true })
  await writeFile(path, content)
  return path
}

async function startServer (t: Test, fencing: Partial<Fencing>): Promise<string> {
  const { app } = await createTestApp(t, {}, { fencing: { ...NO_FENCING, ...fencing } })
  return app.listen({ host: '127.0.0.1', port: 0 })
}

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

t.test('only a notice that its own CA signed for its own cluster fences a member', async t => {
  const dataDir = await createMember(t.testdir())
  const url = await startServer(t, { applyNotice: async received => applyNotice(dataDir, received) })
  t.equal(await deliverFenceNotice(url, signNotice(statement, otherCa.key)), 'declined')
  t.equal(await deliverFenceNotice(url, signNotice({ ...statement, clusterId: 'c' }, ca.key)), 'declined')
  t.equal(await readFence(dataDir, member), undefined)
  t.equal(await deliverFenceNotice(url, notice), 'fenced')
  t.same(await readFence(dataDir, member), notice)
  t.equal(await readFence(dataDir, { ...member, clusterId: 'b' }), undefined, 'a rejoined member is not fenced')
})

t.test('a member of an attached cluster is never fenced', async t => {
  t.equal(await applyNotice(await createMember(t.testdir(), { standalone: false }), notice), 'other-cluster')
})

t.test('a member fetches its notice from the servers that it knows, and ignores forged ones', async t => {
  const dataDir = await createMember(t.testdir())
  const notices = [signNotice(statement, otherCa.key)]
  const url = await startServer(t, { listNotices: async () => notices })
  await writeClusterCache(dataDir, { settings: {}, servers: ['not a URL', url] })
  t.same(await fetchFenceNotices(url), notices)
  t.equal(await enforceFence(dataDir), undefined)
  notices.push(notice)
  t.same(await enforceFence(dataDir), notice)
  notices.length = 0
  t.same(await enforceFence(dataDir), notice, 'the fence outlasts the notice')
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
  await applyNotice(dataDir, notice)
  t.same(await exited, [null, 'SIGKILL'])
  for (const child of bystanders) {
    child.stdin?.end()
    t.same(await once(child, 'exit'), [0, null])
  }
})

t.test('the join API is also tried on the hosts of the peers', async t => {
  t.same(listApiUrls(['https://m1:8443'], ['https://[fd00::2]:2380']),
    ['https://m1:8443', 'https://[fd00::2]:9443', 'https://[fd00::2]:8443'])
})

t.test('a restored revision exceeds those of an earlier restore of the same snapshot', async t => {
  const nowMs = Date.parse('2026-01-01')
  const first = chooseRevision(500, nowMs)
  t.ok(chooseRevision(500, nowMs + 60_000) > first + 60 * 100_000, 'even after 100,000 writes per second')
  t.ok(chooseRevision(first, 0) > first, 'and its snapshot\'s, if the clock is wrong')
})

t.test('committing a staged restore', async t => {
  async function stage (t: Test): Promise<string> {
    const dataDir = await createMember(t.testdir())
    await writeData(dataDir, 'old')
    await writeData(await createMember(stagingPath(dataDir), { clusterId: 'b' }, otherCa), 'new')
    await writeRestoreRecord(stagingPath(dataDir), { request: '', clusterId: 'b', revision: 1, fences: [] })
    return dataDir
  }
  async function readState (dataDir: string): Promise<object> {
    const read = async (...names: string[]): Promise<string> => readFile(join(dataDir, ...names), 'utf8')
    const names = await readdir(join(dataDir, 'etcd'))
    const [data = '', state = ''] = names.filter(name => name.includes('.aside-')).sort()
    const member = await readMemberFile(dataDir)
    return {
      current: [await read('etcd/member/snap/db'), member?.clusterId, await read('pki/ca.key')],
      kept: [await read('etcd', data, 'snap/db'), await read('etcd', state, 'pki/ca.key')],
      isStaged: existsSync(stagingPath(dataDir))
    }
  }
  const restored = { current: ['new', 'b', otherCa.key], kept: ['old', ca.key], isStaged: false }

  await t.test('does nothing until the commit', async t => {
    const dataDir = await stage(t)
    await t.resolves(checkRestoreComplete(dataDir))
    t.same(await completeRestore(dataDir), [])
    t.equal((await readMemberFile(dataDir))?.clusterId, 'a')
  })

  const interruptions: Record<string, (dataDir: string) => Promise<void>> = {
    'the commit': async () => undefined,
    'moving the old data': async dir => rename(join(dir, 'etcd/member'), join(dir, 'etcd/member.aside-0')),
    'copying some of the state': async dir => {
      await rename(join(dir, 'etcd/member'), join(dir, 'etcd/member.aside-0'))
      await rename(join(stagingPath(dir), 'etcd/member'), join(dir, 'etcd/member'))
      await rm(join(dir, 'pki/ca.key'))
    }
  }
  for (const [name, interrupt] of Object.entries(interruptions)) {
    await t.test(`blocks the member, and can be completed, after a crash that follows ${name}`, async t => {
      const dataDir = await stage(t)
      await commitRestore(dataDir)
      await interrupt(dataDir)
      await t.rejects(checkRestoreComplete(dataDir), { code: 'RestoreIncomplete' })
      await completeRestore(dataDir)
      await completeRestore(dataDir)
      t.same(await readState(dataDir), restored)
      await t.resolves(checkRestoreComplete(dataDir))
    })
  }
})

t.test('the safety rules', async t => {
  const peerUrls = ['https://m1:2380', 'https://m2:2380']
  const down: SurveyedCluster = {
    clusterId: 'a', ca, peerUrls, servers: [], running: [], hasQuorum: false, notice: undefined
  }
  const source = { cluster: down, description: '', dataLoss: '', file: undefined }
  const codes = (facts: Partial<RestoreFacts>): string[] =>
    findBlockers({ source, local: down, clusters: [down], ...facts }).map(({ code }) => code)
  const withRevisions = (...revisions: bigint[]): SurveyedCluster[] =>
    [{ ...down, running: revisions.map((revision, index) => ({ url: peerUrls[index]!, revision })) }]

  t.same(codes({}), [])
  t.same(codes({ clusters: [{ ...down, hasQuorum: true }] }), ['ClusterHasQuorum'])
  t.same(codes({ clusters: [{ ...down, hasQuorum: undefined }] }), ['QuorumUnknown'])
  t.same(codes({ local: undefined, clusters: [{ ...down, notice }] }), ['AlreadyRestored'])
  t.same(codes({ clusters: [{ ...down, notice }, { ...down, clusterId: 'b' }] }), [], 'a known successor is fenced')
  t.same(codes({ local: { ...down, ca: otherCa } }), ['DataForeign'])
  t.same(codes({ clusters: withRevisions(5n, 6n) }), ['NewerMemberExists'])
  t.same(codes({ clusters: withRevisions(6n, 6n) }), [])
  const clusters = [{ ...down, running: [{ url: peerUrls[1]!, revision: 6n }] }]
  t.match(describeRestore({ source, local: down, clusters }, { node: 'm1', peerUrl: '', hasNewCa: false }).join(),
    'https://m2:2380 is running too', 'a survivor is named if the revisions cannot be compared')
})

t.test('a second restore of the same cluster is a rival, unless it was superseded', async t => {
  const other = { ...notice, supersededBy: 'c' }
  t.equal(findRival(notice, [notice]), undefined)
  t.equal(findRival(notice, [other]), other)
  t.equal(findRival(notice, [other, { ...notice, clusterId: 'c' }]), undefined)
})
