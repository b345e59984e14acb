/** The formats, the commit and the safety rules of a restore. test/long/restore runs them with etcd. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { open, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import t from 'tap'
import type { Test } from 'tap'
import { listOrigins } from '../../../../src/etcd/probe/clusters.ts'
import { errorMessage } from '../../../../src/lib/errors.ts'
import { chooseRevision } from '../../../../src/member/etcd/etcdutl.ts'
import {
  checkRestoreComplete, commitRestore, completeRestore, stagingPath, writeRestoreRecord
} from '../../../../src/member/restore/commit.ts'
import { detectFormat } from '../../../../src/member/restore/formats.ts'
import {
  chooseSettings, chooseWaitMs, describeRestore, findBlockers, findRivals, listTargets
} from '../../../../src/member/restore/rules.ts'
import type { RestoreFacts } from '../../../../src/member/restore/rules.ts'
import { surveyClusters } from '../../../../src/member/restore/survey.ts'
import type { SurveyedCluster } from '../../../../src/member/restore/survey.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../../../src/pki/certificates.ts'
import { localNames } from '../../../../src/pki/leaf.ts'
import { ca, createMember, notice, otherCa, writeData } from '../fixtures.ts'

const peerUrls = ['https://m1:2380', 'https://m2:2380']
const down: SurveyedCluster = { clusterId: 'a', ca, peerUrls, servers: [], running: [], quorum: 'lost' }
const source: RestoreFacts['source'] = {
  format: 'local', clusterId: 'a', cas: { ca, clusterCa: undefined }, description: '', dataLoss: '', settings: {}
}
const FACTS: RestoreFacts = { source, local: down, clusters: [down], unverifiedUrls: [] }
const CHOICES = { node: 'm1', peerUrl: '', settings: {}, hasNewCa: false, isDrill: false, isForced: false }

t.test('a file is recognized by its content', async t => {
  const path = join(t.testdir(), 'backup')
  const database = Buffer.alloc(8_192)
  database.writeUInt32LE(0xed0cdaed, 16)
  const cases: ReadonlyArray<readonly [Buffer | string, RegExp]> = [
    [database, /^database$/],
    [Buffer.concat([database, Buffer.alloc(32)]), /^snapshot$/],
    [gzipSync('tar'), /^archive$/],
    [database.subarray(0, 5_000), /truncated/],
    [gzipSync(database), /zcat/],
    ['PK\x03\x04', /unzip/],
    ['age-encryption.org/v1\n', /age --decrypt/],
    ['SQLite format 3\0', /SQLite/],
    ['', /empty/],
    ['text', /neither/]
  ]
  for (const [content, expected] of cases) {
    await writeFile(path, content)
    const file = await open(path)
    t.match(await detectFormat(file).catch(errorMessage).finally(async () => file.close()), expected)
  }
})

t.test('the addresses from a member are bounded', async t => {
  const hostile = [`https://m1:2380/${'a'.repeat(100)}`, `https://${'a'.repeat(300)}`, 'unix:///x', 'https://u:p@m1']
  t.same(listOrigins([...hostile, 'https://[fd00::1]:2380', ...peerUrls, ...peerUrls]),
    ['https://[fd00::1]:2380', ...peerUrls])
  t.equal(listOrigins(Array.from({ length: 1_000 }, (_, index) => `https://m${index}`)).length, 32)
})

t.test('a member that pads its member list cannot hide the quorum of the others', async t => {
  const leaf = await issueCertificate(ca, { ...MEMBER_PROFILE, names: localNames([]) })
  const urls: string[] = []
  const invented = Array.from({ length: 40 }, (_, index) => `https://127.0.0.1:${index + 1}`)
  for (const padding of [invented, [], []]) {
    const server = createServer(leaf, (_request, response) => {
      const members = [...padding, ...urls].map((url, id) => ({ id, peerURLs: [url] }))
      response.setHeader('x-etcd-cluster-id', 'a').end(JSON.stringify(members))
    }).listen(0, '127.0.0.1')
    t.teardown(() => server.close())
    await once(server, 'listening')
    urls.push(`https://127.0.0.1:${(server.address() as AddressInfo).port}`)
  }
  const [cluster] = await surveyClusters([{ clusterId: 'a', ca, peerUrls: urls.slice(0, 2), servers: [] }])
  t.equal(cluster?.quorum, 'present')
  t.same(cluster?.peerUrls.slice(0, 3).sort(), urls.sort())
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
  const codes = (facts: Partial<RestoreFacts>): string[] => findBlockers({ ...FACTS, ...facts }).map(({ code }) => code)
  const withRevisions = (...revisions: bigint[]): SurveyedCluster[] =>
    [{ ...down, running: revisions.map((revision, index) => ({ url: peerUrls[index]!, revision })) }]
  const [fenced, successor] = [{ ...down, notice }, { ...down, clusterId: 'b' }]

  t.same(codes({}), [])
  t.same(codes({ clusters: [{ ...down, quorum: 'present' }] }), ['ClusterHasQuorum'])
  t.same(codes({ clusters: [{ ...down, quorum: 'reported' }] }), ['ClusterHasQuorum'])
  t.same(codes({ clusters: [{ ...down, quorum: 'unknown' }] }), ['QuorumUnknown'])
  t.same(codes({ unverifiedUrls: peerUrls }), ['QuorumUnknown'])
  t.same(codes({ clusters: [fenced, successor] }), ['AlreadyRestored'])
  t.same(codes({ clusters: [fenced, { ...successor, quorum: 'present' }] }), ['ClusterHasQuorum'])
  t.same(codes({ local: successor, clusters: [fenced, successor] }), [], 'this host is in the successor')
  t.same(codes({ local: { ...down, ca: otherCa } }), ['DataForeign'])
  t.same(codes({ clusters: withRevisions(5n, 6n) }), ['NewerMemberExists'])
  t.same(codes({ clusters: withRevisions(6n, 6n) }), [])
  const clusters = [{ ...down, running: [{ url: peerUrls[1]!, revision: 6n }] }]
  t.match(describeRestore({ ...FACTS, clusters }, CHOICES).join(), 'https://m2:2380 is running too',
    'a survivor is named if the revisions cannot be compared')
})

t.test('a restored member yields only to a cluster of which there is evidence', async t => {
  const running = [{ url: 'https://m2:2380', revision: undefined }]
  const other = { ...down, clusterId: 'b', running }
  const find = (...clusters: SurveyedCluster[]): unknown[] =>
    findRivals({ clusters, unverifiedUrls: [] }, 'c', false).map(({ clusterId }) => clusterId)
  t.same(find({ ...other, quorum: 'present' }), ['b'])
  t.same(find({ ...other, quorum: 'present', clusterId: 'c' }), [], 'not to itself')
  t.same(find(other), [], 'not to a minority')
  t.same(find({ ...other, quorum: 'reported' }), [], 'not to the claim of an unverified server')
  t.same(find({ ...down, notice }, { ...other, quorum: 'reported' }), ['b'], 'unless a notice names its cluster')
  const clusters = [{ ...down, notice }, { ...other, quorum: 'reported' as const }]
  t.same(findRivals({ clusters, unverifiedUrls: peerUrls }, 'c', true), [], 'with --force, only if verified')
})

t.test('a notice is not sent to a server URL that a client has planted', async t => {
  const servers = ['https://planted:8443', 'https://balancer:443']
  const clusters = [{ ...down, servers, running: [{ url: servers[1]!, revision: undefined }] }]
  t.same(listTargets({ clusters, unverifiedUrls: [] })[0]?.servers, [servers[1], 'https://m1:8443', 'https://m1:443'])
  t.same(listTargets(FACTS, peerUrls.slice(1))[0]?.peerUrls, peerUrls.slice(1), 'nor to one from a locked-out host')
})

t.test('the restored settings', async t => {
  const etcdSettings = { 'quota-backend-bytes': '10000000' }
  const settings = { ...etcdSettings, 'external-url': 'https://join', 'max-members': '1' }
  const choose = (choices: object, databaseBytes = 1_000): unknown =>
    chooseSettings({ settings, databaseBytes }, { hasNewCa: false, isDrill: false, ...choices })
  t.same(choose({}), settings)
  t.same(choose({ hasNewCa: true }), etcdSettings, 'a locked-out host may have planted the others')
  t.same(choose({ isDrill: true }), { ...etcdSettings, 'max-members': '1' })
  t.match(choose({}, 10_000_000), { 'quota-backend-bytes': '20000000' }, 'a full database gets room')
  const plan = describeRestore({ ...FACTS, source: { ...source, settings } }, { ...CHOICES, settings: etcdSettings })
  t.match(plan.join('\n'), /Use these settings: quota-backend-bytes=10000000\nDiscard.*external-url=.* max-members=1/)
})

t.test('of two concurrent restores exactly one waits, and a fenced cluster gets time to stop', async t => {
  const [low, high] = ['https://m1:2380', 'https://m2:2380']
  t.equal(chooseWaitMs({ clusterId: 'c', url: high }, low, ['a']), 60_000)
  t.equal(chooseWaitMs({ clusterId: 'b', url: low }, high, ['a']), 0)
  t.equal(chooseWaitMs({ clusterId: undefined, url: low }, high, ['a']), 0)
  t.equal(chooseWaitMs({ clusterId: 'a', url: low }, high, ['a']), 10_000)
  t.equal(chooseWaitMs({ clusterId: 'a', url: high }, low, ['a']), 10_000)
})
