/** The formats, the survey and the commit of a restore. test/long/restore runs them with etcd. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { open, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import t from 'tap'
import type { Test } from 'tap'
import { commitRestore, completeRestore } from '../../../../src/cluster/restore/commit.ts'
import { detectFormat } from '../../../../src/cluster/restore/formats.ts'
import { surveyClusters } from '../../../../src/cluster/restore/survey.ts'
import { errorMessage } from '../../../../src/lib/errors.ts'
import { listOrigins } from '../../../../src/member/etcd/clusters.ts'
import { chooseRevision } from '../../../../src/member/etcd/etcdutl.ts'
import { signNotice } from '../../../../src/member/fencing/notice.ts'
import { checkRestoreComplete, writeRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../../../src/pki/certificates.ts'
import { localNames } from '../../../../src/pki/leaf.ts'
import { listCrashStates, listTree } from '../../support/flushes.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { ca, createMember, otherCa, statement, writeData } from '../../member/fixtures.ts'

const peerUrls = ['https://m1:2380', 'https://m2:2380']

t.test('a file is recognized by its content', async t => {
  const path = join(scratchDirectory(t), 'backup')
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

t.test('the survey finds a successor only through an authentic notice', async t => {
  const notices = [
    signNotice({ ...statement, peerUrl: '' }, ca.key), signNotice({ ...statement, supersededBy: 'c' }, otherCa.key)
  ]
  const known = { clusterId: 'a', ca, peerUrls: [], servers: [] }
  const clusters = await surveyClusters([known], { notices })
  t.same(clusters.map(({ clusterId }) => clusterId), ['a', 'b'])
})

t.test('a restored revision exceeds those of an earlier restore of the same snapshot', async t => {
  const nowMs = Date.parse('2026-01-01')
  const first = chooseRevision(500, nowMs)
  t.ok(chooseRevision(500, nowMs + 60_000) > first + 60 * 49_999, 'below 50,000 writes per second')
  t.ok(chooseRevision(first + 10, nowMs + 120_000) > chooseRevision(first + 10, nowMs + 60_000), 'also of a later one')
  t.ok(chooseRevision(first, 0) > first, 'and its snapshot\'s, if the clock is wrong')
})

t.test('a restored revision has at most 14 digits, whatever the clock says', async t => {
  for (const year of [1970, 2025, 2027, 2088, 2089, 9999]) {
    const revision = chooseRevision(500, Date.UTC(year, 0))
    t.ok(revision > 500 && revision < 1e14, `${revision} in ${year}`)
  }
  t.ok(chooseRevision(500, Date.UTC(2088, 0)) > chooseRevision(500, Date.UTC(2087, 0)), 'the clock counts for decades')
})

t.test('committing a staged restore', async t => {
  async function stage (t: Test): Promise<string> {
    const memberDir = await createMember(new MemberDir(scratchDirectory(t)))
    await writeData(memberDir.path, 'old')
    await writeData((await createMember(memberDir.restoreStagingDir(), { clusterId: 'b' }, otherCa)).path, 'new')
    const record = { request: '', clusterId: 'b', revision: 1, targets: [], issuedAtMs: 0 }
    await writeRestoreRecord(memberDir.restoreStagingDir(), record)
    return memberDir.path
  }
  async function readState (memberDir: MemberDir): Promise<object> {
    const read = async (...names: string[]): Promise<string> => readFile(memberDir.join(...names), 'utf8')
    const names = await readdir(memberDir.join('etcd'))
    const [data = '', state = ''] = names.filter(name => name.includes('.aside-')).sort()
    const member = await readMemberFile(memberDir)
    return {
      current: [await read('etcd/member/snap/db'), member?.clusterId, await read('pki/ca.key')],
      kept: [await read('etcd', data, 'snap/db'), await read('etcd', state, 'pki/ca.key')],
      isStaged: existsSync(memberDir.restoreStagingDir().path)
    }
  }
  const restored = { current: ['new', 'b', otherCa.key], kept: ['old', ca.key], isStaged: false }

  await t.test('does nothing until the commit', async t => {
    const memberDir = new MemberDir(await stage(t))
    await t.resolves(checkRestoreComplete(memberDir))
    t.same(await completeRestore(memberDir), [])
    t.equal((await readMemberFile(memberDir))?.clusterId, 'a')
  })

  const interruptions: Record<string, (dataDir: string) => Promise<void>> = {
    'the commit': async () => undefined,
    'moving the old data': async dir => rename(join(dir, 'etcd/member'), join(dir, 'etcd/member.aside-0')),
    'copying some of the state': async dir => {
      await rename(join(dir, 'etcd/member'), join(dir, 'etcd/member.aside-0'))
      await rename(new MemberDir(dir).restoreStagingDir().join('etcd/member'), join(dir, 'etcd/member'))
      await rm(join(dir, 'pki/ca.key'))
    }
  }
  for (const [name, interrupt] of Object.entries(interruptions)) {
    await t.test(`blocks the member, and can be completed, after a crash that follows ${name}`, async t => {
      const memberDir = new MemberDir(await stage(t))
      await commitRestore(memberDir, [])
      await interrupt(memberDir.path)
      await t.rejects(checkRestoreComplete(memberDir), { code: 'RestoreIncomplete' })
      await completeRestore(memberDir)
      await completeRestore(memberDir)
      t.same(await readState(memberDir), restored)
      await t.resolves(checkRestoreComplete(memberDir))
    })
  }

  await t.test('can be completed after a power failure at any point, and leaves no staged key', async t => {
    const original = new MemberDir(await stage(t))
    await commitRestore(original, [])
    for (const path of await listCrashStates(t, original.path, async () => completeRestore(original))) {
      const memberDir = new MemberDir(path)
      await completeRestore(memberDir)
      t.has(await readState(memberDir), { current: restored.current, kept: restored.kept })
      t.same(listTree(path).filter(name => /^etcd\/restore\/.*(key|member\.json)$|lockkeeper-new/.test(name)), [])
    }
  })
})
