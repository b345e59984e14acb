import { execFileSync } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { createReadStream, readdirSync, readFileSync, utimesSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { PassThrough, Readable, Writable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gunzipSync, gzipSync } from 'node:zlib'
import t from 'tap'
import * as tar from 'tar-stream'
import { readArchive, readHead, writeArchive } from '../../../../src/cluster/backup/archive.ts'
import type { Backup, ReadOptions } from '../../../../src/cluster/backup/archive.ts'
import { readFromStart } from '../../../../src/cluster/backup/chunks.ts'
import { hasNewMembership } from '../../../../src/cluster/backup/member-list.ts'
import { backUpIfDue, readBackupStatus, selectExpired } from '../../../../src/cluster/backup/schedule.ts'
import { withSnapshot } from '../../../../src/cluster/backup/snapshot.ts'
import { diagnoseBackups } from '../../../../src/cluster/backup/status.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { ok } from '../../../../src/lib/etcd.ts'
import { quoteShellArg } from '../../../../src/lib/sanitize.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { joinPlatform } from '../../member/fixtures.ts'

const DATABASE = randomBytes(600 * 1024)
const SNAPSHOT = Buffer.concat([DATABASE, createHash('sha256').update(DATABASE).digest()])
const BACKUP: Backup = {
  manifest: {
    createdAt: '2026-01-02T03:04:05.000Z',
    node: 'a',
    clusterId: 'c1',
    revision: '7',
    etcdVersion: '3.6.17',
    standalone: true,
    members: [{ name: 'a', peerUrls: ['https://10.0.0.1:2380'] }],
    servers: ['https://10.0.0.1:9443'],
    settings: { 'max-members': '5' },
    snapshotBytes: SNAPSHOT.length
  },
  cas: { ca: { cert: 'etcd cert', key: 'etcd key' }, clusterCa: { cert: 'c', key: 'k', saKey: 'sk', saPub: 'sp' } }
}
const INVALID = { name: 'UsageError', code: 'BackupInvalid' }

async function write (backup = BACKUP, snapshot = SNAPSHOT): Promise<Buffer> {
  const output = new PassThrough()
  const [archive] = await Promise.all([buffer(output), writeArchive(output, backup, Readable.from([snapshot]))])
  return archive
}

async function read (archive: Buffer, options?: ReadOptions): Promise<Backup> {
  return readArchive(Readable.from([archive]), options)
}

async function craft (...entries: ReadonlyArray<readonly [string, string | Buffer]>): Promise<Buffer> {
  const pack = tar.pack()
  for (const [name, content] of entries) pack.entry({ name }, content)
  pack.finalize()
  return gzipSync(await buffer(pack as AsyncIterable<Buffer>))
}

function manifestEntry (fields: object = {}): [string, string] {
  return ['manifest.json', JSON.stringify({ formatVersion: 1, ...BACKUP.manifest, ...fields })]
}

function failingSink (error: Error): Writable {
  return new Writable({ write (_chunk, _encoding, done) { done(error) } })
}

t.test('an archive round-trips, with progress', async t => {
  const snapshot = new PassThrough()
  let progress: number[] = []
  const [backup, bytes] = await Promise.all([
    read(await write(), { snapshot, onProgress: (...values) => { progress = values } }), buffer(snapshot)
  ])
  t.strictSame(backup, BACKUP)
  t.ok(bytes.equals(SNAPSHOT))
  t.same(progress, [SNAPSHOT.length, SNAPSHOT.length])
})

t.test('an archive may lack the CA keys', async t => {
  for (const ca of [{ cert: 'etcd cert', key: undefined }, undefined]) {
    const backup = { ...BACKUP, cas: { ca, clusterCa: undefined } }
    t.strictSame(await read(await write(backup)), backup)
  }
})

t.test('tar can unpack an archive, and repack it', async t => {
  const cwd = t.testdir()
  execFileSync('tar', ['-xz'], { cwd, input: await write() })
  t.ok(readFileSync(join(cwd, 'snapshot.db')).equals(SNAPSHOT))
  t.equal(readFileSync(join(cwd, 'pki', 'ca.key'), 'utf8'), 'etcd key')
  t.strictSame(await read(execFileSync('tar', ['-cz', '.'], { cwd })), BACKUP)
})

t.test('a truncated or corrupted archive is rejected', async t => {
  const archive = await write()
  // The last eight bytes are gzip's CRC and length.
  for (const offset of [0, 1, 40, 400, 300_000, archive.length - 40, archive.length - 8, archive.length - 1]) {
    await t.rejects(read(archive.subarray(0, offset)), INVALID, `truncated at ${offset}`)
    const corrupted = Buffer.from(archive)
    corrupted.writeUInt8(archive.readUInt8(offset) ^ 0xff, offset)
    await t.rejects(read(corrupted), INVALID, `corrupted at ${offset}`)
  }
})

t.test('the size of a directory entry is ignored', async t => {
  const pack = tar.pack()
  pack.entry({ name: 'pki', type: 'directory', size: 4_096 })
  pack.finalize()
  const directory = (await buffer(pack as AsyncIterable<Buffer>)).subarray(0, 512)
  t.equal(parseInt(directory.toString('latin1', 124, 135), 8), 4_096, 'the entry has a size')
  const archive = gzipSync(Buffer.concat([directory, gunzipSync(await write())]))
  t.strictSame(await read(archive), BACKUP)
  await t.rejects(read(archive.subarray(0, archive.length / 2)), INVALID)
})

t.test('an intact .tar.gz with invalid content is rejected', async t => {
  const snapshot = ['snapshot.db', SNAPSHOT] as const
  const archives = {
    'wrong checksum': craft(manifestEntry(), ['snapshot.db', Buffer.from(SNAPSHOT).fill(0, 0, 8)]),
    'not a tar file': gzipSync(DATABASE),
    'no manifest': craft(snapshot),
    'no snapshot': craft(manifestEntry()),
    'two snapshots': craft(manifestEntry(), snapshot, snapshot),
    'newer format': craft(manifestEntry({ formatVersion: 2 }), snapshot),
    'malformed manifest': craft(manifestEntry({ revision: '-1' }), snapshot),
    'oversized entry': craft(manifestEntry(), ['pki/ca.crt', Buffer.alloc(2 * 1024 ** 2)], snapshot)
  }
  for (const [name, archive] of Object.entries(archives)) await t.rejects(read(await archive), INVALID, name)
})

t.test('unknown entries and settings are ignored', async t => {
  const settings = { ...BACKUP.manifest.settings, 'force-new-cluster': 'true' }
  const archive = await craft(['../evil', DATABASE], manifestEntry({ settings }), ['snapshot.db', SNAPSHOT])
  t.strictSame((await read(archive)).manifest, BACKUP.manifest)
})

t.test('I/O errors and cancellation are not reported as a damaged archive', async t => {
  const archive = await write()
  const full = Object.assign(new Error('full'), { code: 'ENOSPC' })
  await t.rejects(readArchive(createReadStream(import.meta.dirname)), { code: 'EISDIR' })
  await t.rejects(read(archive, { snapshot: failingSink(full) }), { code: 'ENOSPC' })
  const stalled = new PassThrough()
  const abort = new AbortController()
  stalled.write(archive.subarray(0, 300_000))
  await t.rejects(readArchive(stalled, { signal: abort.signal, onProgress: () => abort.abort() }),
    { name: 'AbortError' })
})

t.test('a snapshot that does not match its checksum never yields a complete archive', async t => {
  const chunks: Buffer[] = []
  const output = new PassThrough().on('data', (chunk: Buffer) => chunks.push(chunk))
  await t.rejects(writeArchive(output, BACKUP, Readable.from([Buffer.from(SNAPSHOT).fill(0, 0, 8)])), INVALID)
  t.throws(() => gunzipSync(Buffer.concat(chunks)))
})

t.test('the settings cannot delete the backups that the defaults would keep', async t => {
  const nowMs = Date.parse('2026-01-02T05:00:00Z')
  const createBackups = (...ages: number[]): Array<{ createdAt: string, ageMinutes: number }> =>
    ages.map(ageMinutes => ({ ageMinutes, createdAt: new Date(nowMs - ageMinutes * 60_000).toISOString() }))
  const expired = (ages: number[], keep: number, floor: number, intervalMs = 6 * 3_600_000): number[] =>
    selectExpired(createBackups(...ages), { keep, intervalMs }, floor).map(({ ageMinutes }) => ageMinutes)
  const scheduled = [60, 420, 780, 1_140, 1_500]
  t.same(expired(scheduled, 4, 4), [1_500], 'with the default settings')
  t.same(expired(scheduled, 1, 4), [1_500], 'a low count')
  t.same(expired([0, 5, 10, 15, 20, ...scheduled], 1, 4, 300_000), [5, 10, 15, 20, 1_500], 'a short interval')
  t.same(expired(scheduled, 5, 4), [], 'the settings can keep more')
  t.same(expired(scheduled, 1, 0), scheduled.slice(1), 'the host can lower the floor')
})

t.test('the backups after changes of the membership displace no older ones', async t => {
  const backups = ['09T12:30', '09T12:20', '09T12:10', '09T12:00', '09T01:00', '08T01:00', '07T01:00', '06T01:00']
    .map(time => ({ createdAt: `2026-01-${time}:00Z` }))
  const expired = selectExpired(backups, { keep: 3, intervalMs: 24 * 3_600_000 }, 0)
  t.same(expired.map(({ createdAt }) => createdAt), ['2026-01-09T12:00:00Z', '2026-01-06T01:00:00Z'])
})

t.test('a member list is outdated once the membership has changed and settled', async t => {
  const voter = (name: string): { name: string, peerUrls: string[], isLearner: boolean } =>
    ({ name, peerUrls: [`https://${name}:2380`], isLearner: false })
  const [a, b, c] = [voter('a'), voter('b'), voter('c')]
  const cases: Record<string, [Array<typeof a>, boolean]> = {
    'the same members': [[b, a], false],
    'one has joined': [[a, b, c], true],
    'one has left': [[a], true],
    'one was replaced or moved': [[a, c], true],
    'one is still joining': [[a, b, c, { ...voter('d'), isLearner: true }], false]
  }
  for (const [name, [current, expected]] of Object.entries(cases)) {
    t.equal(hasNewMembership([a, b], current), expected, name)
  }
})

t.test('the manifest is read without the rest of the archive', async t => {
  const start = (await write()).subarray(0, 4_096)
  const source = new PassThrough()
  source.write(start)
  t.strictSame(await readHead(source), BACKUP)
  t.ok(source.destroyed)
  await t.rejects(readHead(Readable.from([Buffer.from('no archive')])), INVALID)
})

t.test('the writer fails if the snapshot or the destination does', async t => {
  const error = new Error('broken')
  async function * broken (): AsyncGenerator<Buffer> {
    yield DATABASE
    throw error
  }
  await t.rejects(writeArchive(new PassThrough().resume(), BACKUP, broken()), error)
  await t.rejects(writeArchive(failingSink(error), BACKUP, Readable.from([SNAPSHOT])), error)
  await t.rejects(write(BACKUP, DATABASE), 'the snapshot is shorter than announced')
  await t.rejects(writeArchive(new PassThrough(), BACKUP, broken(), AbortSignal.abort()), 'canceled before it starts')
})

t.test('a destination that fails in the middle of the snapshot is reported as the cause', async t => {
  const error = new Error('the disk is full')
  const chunks = Array<Buffer>(100).fill(DATABASE)
  const backup = { ...BACKUP, manifest: { ...BACKUP.manifest, snapshotBytes: chunks.length * DATABASE.length } }
  let writes = 0
  const destination = new Writable({
    write (_chunk, _encoding, done) { done(++writes > 2 ? error : undefined) }
  })
  await t.rejects(writeArchive(destination, backup, Readable.from(chunks)), error)
})

t.test('a file stays open after its archive was rejected', async t => {
  const file = await open(join(t.testdir({ backup: DATABASE }), 'backup'))
  await t.rejects(readArchive(readFromStart(file.fd)), INVALID)
  t.ok(DATABASE.equals(await buffer(readFromStart(file.fd))))
  await file.close()
})

t.test('a snapshot that stalls fails, and its call is canceled', async t => {
  let isCanceled = false
  const call = Object.assign(new PassThrough({ objectMode: true }), { cancel: () => { isCanceled = true } })
  call.write({ blob: DATABASE, remaining_bytes: '4096' })
  const endpoint = { url: 'https://a', download: async () => ok(call) } as unknown as Endpoint
  await t.rejects(withSnapshot(endpoint, new AbortController().signal, async ({ chunks }) => buffer(chunks), 10),
    { code: 'SnapshotFailed' })
  t.ok(isCanceled)
})

function memberDirFiles (
  backups: readonly string[], settings = {}, standalone = true
): Record<string, string | Record<string, string>> {
  const urls = { peerUrl: 'https://a:2380', clientUrl: 'https://a:2379' }
  const etcd = { endpoint: urls.clientUrl }
  return {
    'member.json': JSON.stringify({
      node: 'a', ...urls, phase: 'joined', memberId: 'a', clusterId: 'c1', standalone, etcd
    }),
    'cluster.json': JSON.stringify({ settings, servers: [] }),
    'backups': Object.fromEntries(backups.map(name => [name, '']))
  }
}

t.test('the next backup is due an interval after this cluster\'s newest, ignoring those from the future', async t => {
  const names = ['20200101T000000Z-c1', '20200102T030405Z-c1', '20210101T000000Z-c2', '29990101T000000Z-c1']
  const status = await readBackupStatus(new MemberDir(t.testdir(memberDirFiles(names.map(name => `${name}.tar.gz`)))))
  t.match(status, { newest: { createdAt: '2020-01-02T03:04:05Z' }, dueAt: '2020-01-02T09:04:05.000Z' })
})

t.test('a member without backups is overdue only once it is no longer new', async t => {
  const memberDir = new MemberDir(t.testdir(memberDirFiles([])))
  t.same(diagnoseBackups(await readBackupStatus(memberDir), joinPlatform(memberDir), Date.now()), [])
  utimesSync(memberDir.join('member.json'), 0, Date.now() / 1_000 - 3_600)
  t.match(diagnoseBackups(await readBackupStatus(memberDir), joinPlatform(memberDir), Date.now()),
    [{ severity: 'warning', remediation: `--backup --data-dir ${quoteShellArg(memberDir.path)}\`` }])
})

t.test('an attached member takes no backups', async t => {
  t.equal(await readBackupStatus(new MemberDir(t.testdir(memberDirFiles([], {}, false)))), undefined)
})

t.test('with backups disabled, a sync removes only the leftovers of earlier attempts', async t => {
  const kept = ['20200101T000000Z-c1.tar.gz', 'manual.tar.gz.lockkeeper-new-0a0a0a0a']
  const leftovers = ['20200102T000000Z-c1.tar.gz.lockkeeper-new-0a0a0a0a', 'last-error']
  const dataDir = t.testdir(memberDirFiles([...kept, ...leftovers], { 'backup-interval': '0' }))
  t.equal(await backUpIfDue(new MemberDir(dataDir), new AbortController().signal), undefined)
  t.same(readdirSync(join(dataDir, 'backups')), kept)
})
