/** Runs the storage readers on corrupted copies of a real member's files. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import fc from 'fast-check'
import t from 'tap'
import { MemberDir } from '../../src/member/state/directory.ts'
import { hasWal } from '../../src/member/storage/data-dir.ts'
import { EtcdDataError, listNewestFirst } from '../../src/member/storage/data-file.ts'
import { readBucket } from '../../src/member/storage/database.ts'
import {
  hasParticipated, isMarkedRemoved, readDataVersion, readLocalMember, readOtherPeerUrls, verifyData
} from '../../src/member/storage/local-member.ts'
import { readLastRole, readWalMetadata } from '../../src/member/storage/wal.ts'
import { inspectMemberData } from '../../src/platforms/systemd/preflight/data.ts'
import { rootPage } from '../support/bbolt.ts'
import { startCluster } from '../support/etcd.ts'
import { freeUrl } from '../support/free-url.ts'
import { createRawClient } from '../support/raw-client.ts'
import { temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

const { first } = await startCluster(t, { extraArgs: ['--snapshot-count=5'] })
const etcd = createRawClient(t, first.clientUrl)
const learnerId = BigInt((await etcd.addLearner(await freeUrl())).id).toString(16)
const snapshotSource = await until('etcd has written a snapshot', async () => {
  await etcd.client.put('key').value('value')
  return (await listNewestFirst(join(first.dataDir, 'member/snap'), '.snap'))[0]
})
await etcd.client.put('last').value('x'.repeat(2_000))
await first.stop()
const [walSource = ''] = await listNewestFirst(join(first.dataDir, 'member/wal'), '.wal')
const { memberId } = await readWalMetadata(dirname(walSource))

const memberDir = new MemberDir(await temporaryDirectory(t))
const etcdDir = memberDir.join('etcd')

function loadFixture (source: string): { readonly path: string, readonly content: Buffer } {
  // Drop most of the space that etcd preallocates.
  const content = readFileSync(source).subarray(0, source.endsWith('.wal') ? 2 ** 14 : 2 ** 20)
  return { path: source.replace(first.dataDir, etcdDir), content }
}
const files = {
  db: loadFixture(join(first.dataDir, 'member/snap/db')),
  wal: loadFixture(walSource),
  snapshot: loadFixture(snapshotSource)
}
const { db, wal, snapshot } = files

function corrupt ({ path, content }: typeof db, mutate: (copy: Buffer) => unknown): void {
  const copy = Buffer.from(content)
  mutate(copy)
  // On ext4, truncating a file in order to overwrite it forces a flush.
  rmSync(path, { force: true })
  writeFileSync(path, copy)
}

function writeBranchPage (page: Buffer, children: readonly bigint[]): void {
  page.writeUInt16LE(1, 8)
  page.writeUInt16LE(children.length, 10)
  children.forEach((child, index) => page.writeBigUInt64LE(child, 24 + 16 * index))
}

const databaseReaders: ReadonlyArray<() => Promise<unknown>> = [
  async () => verifyData(etcdDir),
  async () => hasParticipated(etcdDir),
  async () => readLocalMember(etcdDir),
  async () => readOtherPeerUrls(etcdDir, memberId),
  async () => isMarkedRemoved(etcdDir, memberId),
  async () => readDataVersion(etcdDir)
]
const readRole = async (): Promise<string> => readLastRole(etcdDir, memberId)

t.beforeEach(() => {
  rmSync(etcdDir, { recursive: true, force: true })
  for (const { path, content } of Object.values(files)) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, content)
  }
})

t.test('intact data is readable', async t => {
  for (const read of databaseReaders) await t.resolves(read)
  t.equal(await readRole(), 'voter')
  t.equal(await readLastRole(etcdDir, learnerId), 'learner')
})

const ROOT_PAGE_CORRUPTIONS: ReadonlyArray<readonly [string, (page: Buffer) => unknown, RegExp]> = [
  ['is zeroed', page => page.fill(0), /invalid header/],
  ['points to itself', page => { writeBranchPage(page, [page.readBigUInt64LE(0)]) }, /more than once/],
  ['points outside the file', page => { writeBranchPage(page, [2n ** 63n]) }, /past the end/],
  ['has a huge overflow count', page => page.writeUInt32LE(0xffffffff, 12), /size limit/],
  ['has overlapping keys', page => page.writeUInt32LE(0, 36), /invalid element/]
]
for (const [name, mutate, message] of ROOT_PAGE_CORRUPTIONS) {
  t.test(`every reader rejects a root page that ${name}`, async t => {
    corrupt(db, copy => mutate(rootPage(copy)))
    for (const read of databaseReaders) await t.rejects(read, { code: 'DataCorrupt', path: db.path, message })
  })
}

t.test('a subtree with two parents is rejected', async t => {
  corrupt(db, copy => {
    const root = rootPage(copy)
    const child = root.readBigUInt64LE(0) === 2n ? 3n : 2n
    root.copy(copy, Number(child) * root.length)
    copy.writeBigUInt64LE(child, Number(child) * root.length)
    writeBranchPage(root, [child, child])
  })
  await t.rejects(readBucket(db.path, 'members'), /more than once/)
})

t.test('a database that changes during every read is reported as unavailable, not corrupt', async t => {
  const handle = await open(db.path)
  await handle.close()
  const prototype = Object.getPrototypeOf(handle) as FileHandle
  const pageSize = rootPage(db.content).length
  let reads = 0
  t.capture(performance, 'now', () => reads * 1_000)
  // Serve the two meta pages in turn, so that consecutive checks see different transactions.
  t.capture(prototype, 'read', async (buffer: Buffer, _offset: number, _length: number, position: number) => {
    return { buffer, bytesRead: position === 16 ? db.content.copy(buffer, 0, 16 + reads++ % 2 * pageSize) : 0 }
  })
  await t.rejects(readBucket(db.path, 'members'), { code: 'DataUnavailable' })
})

t.test('FIFOs and devices are rejected without blocking', async t => {
  const cases = [[snapshot, readRole], [wal, readRole], [db, async () => isMarkedRemoved(etcdDir, memberId)]] as const
  for (const [{ path }, read] of cases) {
    for (const create of [() => execFileSync('mkfifo', [path]), () => { symlinkSync('/dev/zero', path) }]) {
      rmSync(path)
      create()
      await t.rejects<unknown>(read, { path, message: /not a regular file/ })
    }
  }
})

t.test('an inaccessible WAL directory is not mistaken for missing data', async t => {
  rmSync(dirname(wal.path), { recursive: true })
  symlinkSync('wal', dirname(wal.path))
  t.throws(() => hasWal(etcdDir), { code: 'DataUnavailable' })
})

t.test('a link to a disk that is not mounted is not mistaken for missing data', async t => {
  rmSync(etcdDir, { recursive: true })
  t.equal(hasWal(etcdDir), false)
  symlinkSync('unmounted/etcd', etcdDir)
  t.throws(() => hasWal(etcdDir), { code: 'DataUnavailable', path: etcdDir })
  rmSync(etcdDir)
})

t.test('an oversized WAL segment is rejected', async t => {
  truncateSync(wal.path, 2 ** 30)
  await t.rejects(readRole, /larger than/)
})

t.test('an unterminated varint is rejected', async t => {
  writeFileSync(snapshot.path, Buffer.alloc(2 ** 22, 0xff))
  await t.rejects(readRole, { code: 'DataCorrupt', path: snapshot.path, message: /SnapshotFile/ })
})

t.test('a modified WAL record fails its checksum', async t => {
  corrupt(wal, copy => copy.write('y', copy.indexOf('xxxx')))
  await t.rejects(readRole, { path: wal.path, message: /checksum mismatch/ })
})

t.test('a torn WAL tail is ignored', async t => {
  const sector = Math.ceil(wal.content.indexOf('xxxx') / 512) * 512
  corrupt(wal, copy => copy.fill(0, sector, sector + 512))
  t.equal(await readRole(), 'voter', 'unwritten sector')
  truncateSync(wal.path, sector)
  t.equal(await readRole(), 'voter', 'truncated file')
})

t.test('an incomplete snapshot that the WAL does not record is ignored', async t => {
  writeFileSync(join(dirname(snapshot.path), '0000000000000002-0000000000ffffff.snap'), '')
  t.equal(await readRole(), 'voter')
})

t.test('an empty database counts as unused only if the WAL is also unused', async t => {
  corrupt(db, copy => rootPage(copy).writeUInt16LE(0, 10))
  t.equal(await hasParticipated(etcdDir), true, 'voter')
  // A new WAL has three records: checksum, metadata and an empty snapshot.
  let end = 0
  for (let record = 0; record < 3; record++) end += 8 + Math.ceil(wal.content.readUInt32LE(end) / 8) * 8
  corrupt(wal, copy => copy.fill(0, end))
  rmSync(snapshot.path)
  await verifyData(etcdDir)
  t.equal(await hasParticipated(etcdDir), false, 'learner that crashed before its first write')
})

t.test('install refuses corrupt data unless --move-aside names its member', async t => {
  corrupt(db, copy => rootPage(copy).fill(0))
  await t.rejects(inspectMemberData(memberDir, '1'), /install member --rejoin /)
  await t.resolves(inspectMemberData(memberDir, memberId))
})

t.test('--move-aside=unknown selects only data that does not identify its member', async t => {
  corrupt(db, () => undefined)
  t.match(await inspectMemberData(memberDir, 'unknown'), { stored: { id: memberId } })
  corrupt(wal, copy => copy.fill(0))
  await t.rejects(inspectMemberData(memberDir, undefined), { code: 'DataCorrupt' })
  t.equal((await inspectMemberData(memberDir, 'unknown')).stored, undefined)
})

for (const [name, file] of Object.entries(files)) {
  t.test(`fuzzed ${name}: readers throw only EtcdDataError, and a voter never counts as unused`, async () => {
    // Most bytes are zeros or the 'x' filler, so start each edit at a meaningful byte.
    const offsets = [...file.content.keys()].filter(index => file.content[index] !== 0 && file.content[index] !== 0x78)
    const edit = fc.record({
      offset: fc.nat(offsets.length - 1).map(index => offsets[index] ?? 0),
      length: fc.constantFrom(1, 2, 8, 512),
      byte: fc.oneof(fc.constantFrom(0, 0xff), fc.nat(0xff))
    })
    const size = fc.oneof({ weight: 9, arbitrary: fc.constant(file.content.length) }, fc.nat(offsets.at(-1) ?? 0))
    const allowDataError = (error: unknown): void => { if (!(error instanceof EtcdDataError)) throw error }
    await fc.assert(fc.asyncProperty(fc.array(edit, { minLength: 1 }), size, async (edits, size) => {
      corrupt(file, copy => {
        for (const { offset, length, byte } of edits) copy.subarray(offset, offset + length).fill(byte)
      })
      truncateSync(file.path, size)
      await Promise.all([...databaseReaders, readRole].map(async read => read().catch(allowDataError)))
      return await hasParticipated(etcdDir).catch(allowDataError) !== false
    }), { seed: 37, numRuns: Number(process.env['FUZZ_RUNS'] ?? 50) })
  })
}
