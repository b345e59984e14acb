import { execFileSync } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { createWriteStream, readFileSync, statSync, writeFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import t from 'tap'
import { writeArchive } from '../../../../src/cluster/backup/archive.ts'
import type { BackupManifest } from '../../../../src/cluster/backup/archive.ts'
import { readBackupDirectory, sortNewestFirst } from '../../../../src/cluster/backup/list.ts'
import { verifyBackup } from '../../../../src/cluster/restore/verify.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import type { Trust } from '../../../../src/pki/trust/trust.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const DATABASE = randomBytes(100 * 1024)
const SNAPSHOT = Buffer.concat([DATABASE, createHash('sha256').update(DATABASE).digest()])
const MANIFEST: BackupManifest = {
  createdAt: '2026-01-02T03:04:05.000Z',
  node: 'a',
  clusterId: 'c1',
  revision: '7',
  etcdVersion: '3.6.17',
  standalone: true,
  members: [],
  servers: [],
  settings: {},
  snapshotBytes: SNAPSHOT.length
}
const WITHOUT_ETCDUTL = { etcdutl: undefined, signal: new AbortController().signal, scratchDir: tmpdir() }
const CA = await createCa('current')
const EXPIRED_CA = await createCa('expired', new Date('2001-01-01T00:00:00Z'))
const CAS: Trust = { ca: CA, clusterCa: { ...CA, saKey: 'key', saPub: 'public key' } }

async function save (path: string, fields: Partial<BackupManifest> = {}, cas = CAS): Promise<string> {
  await writeArchive(createWriteStream(path), { manifest: { ...MANIFEST, ...fields }, cas }, Readable.from([SNAPSHOT]))
  return path
}

t.test('a list has every backup, newest first, and the archives that it cannot read', async t => {
  const directory = scratchDirectory(t)
  const older = await save(join(directory, 'b.tar.gz'), {}, { ...CAS, ca: EXPIRED_CA })
  const newer = await save(join(directory, 'without-suffix'), { createdAt: '2026-02-01T00:00:00.000Z' })
  await save(join(directory, 'c.tar.gz.lockkeeper-new-0123abcd'))
  writeFileSync(join(directory, 'a.tgz'), 'damaged')
  writeFileSync(join(directory, 'last-error'), 'no backup')
  execFileSync('mkfifo', [join(directory, 'pipe.tgz')])
  writeFileSync(join(directory, 'snapshot.db'), SNAPSHOT)

  const omitted: string[] = []
  const backups = sortNewestFirst(await readBackupDirectory(directory, name => omitted.push(name)))
  t.same(omitted.sort(), ['c.tar.gz.lockkeeper-new-0123abcd', 'pipe.tgz', 'snapshot.db'])
  t.same(backups.map(({ path }) => path), [newer, older, join(directory, 'a.tgz')])
  const { createdAt, clusterId, revision } = MANIFEST
  t.has(backups[1], { createdAt, clusterId, revision, sizeBytes: statSync(older).size })
  t.match(backups[1], { etcdCaExpiresAt: /^201[01]-/, clusterCaExpiresAt: /^20[3-9]/ })
  t.match(backups[2], { clusterId: null, error: /cannot read the backup/ })
})

t.test('verifying reads the whole backup, from a file or a pipe', async t => {
  const directory = scratchDirectory(t)
  const path = await save(join(directory, 'backup'))
  const archive = readFileSync(path)
  const pipe = join(directory, 'pipe')
  execFileSync('mkfifo', [pipe])
  const [piped] = await Promise.all([verifyBackup(pipe, WITHOUT_ETCDUTL), writeFile(pipe, archive)])
  t.has(piped, { clusterId: 'c1', sizeBytes: archive.length })
  t.strictSame(await verifyBackup(path, WITHOUT_ETCDUTL), { ...piped, path })

  const flipped = Buffer.from(archive).fill(0, 50_000, 50_008)
  const damaged = { flipped, truncated: archive.subarray(0, -1), empty: '', encrypted: 'age-encryption.org/v1' }
  for (const [name, content] of Object.entries(damaged)) {
    writeFileSync(path, content)
    await t.rejects(verifyBackup(path, WITHOUT_ETCDUTL), { code: 'BackupInvalid' }, name)
  }
  for (const name of ['.', 'missing']) {
    await t.rejects(verifyBackup(join(directory, name), WITHOUT_ETCDUTL), { code: 'FileUnreadable' }, name)
  }
})

t.test('verifying warns of what would hinder a restore', async t => {
  const path = join(scratchDirectory(t), 'backup')
  const listCodes = async (fields: Partial<BackupManifest>, cas: Trust): Promise<string[]> =>
    (await verifyBackup(await save(path, fields, cas), WITHOUT_ETCDUTL)).warnings.map(({ code }) => code)
  t.same(await listCodes({}, CAS), ['ChecksumsOnly'])
  t.same(await listCodes({}, { ...CAS, ca: EXPIRED_CA }), ['ChecksumsOnly', 'CaUnusable'])
  t.same(await listCodes({}, { ca: { cert: CA.cert }, clusterCa: undefined }), ['ChecksumsOnly', 'CaKeysMissing'])
  const noCas = { ca: undefined, clusterCa: undefined }
  t.same(await listCodes({ standalone: false }, noCas), ['ChecksumsOnly', 'AttachedCluster'])
  await t.rejects(listCodes({}, noCas), { code: 'BackupInvalid' }, 'a restore refuses it')
})
