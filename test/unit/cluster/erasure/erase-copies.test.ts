import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { gunzipSync, gzipSync } from 'node:zlib'
import t from 'tap'
import type { Test } from 'tap'
import * as tar from 'tar-stream'
import { listEntries, rewriteArchive } from '../../../../src/cluster/backup/rewrite.ts'
import { backUpNow, withBackupLock } from '../../../../src/cluster/backup/schedule.ts'
import { eraseCopies } from '../../../../src/cluster/erasure/erase-copies.ts'
import { eraseKeysAfterLeaving } from '../../../../src/cluster/erasure/erase-keys.ts'
import { findKeys } from '../../../../src/cluster/erasure/key-files.ts'
import { createKeyProof } from '../../../../src/cluster/erasure/key-proof.ts'
import { writeRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import type { RestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { writeClusterCache } from '../../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { createCa, fingerprint, issueCertificate, MEMBER_PROFILE } from '../../../../src/pki/certificates.ts'
import type { CertifiedKey } from '../../../../src/pki/certificates.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { ca, member, otherCa } from '../../member/fixtures.ts'

const retiredCa = await createCa('etcd-ca')
const LEFT: AdmittedMember = { ...member, phase: 'left', retiredCas: [fingerprint(retiredCa.cert)] }
const BACKUP = 'backups/20260102T030405Z-a.tar.gz'
const LATER_BACKUP = 'backups/20260103T030405Z-a.tar.gz'
const DATA = { 'manifest.json': '{}', 'pki/etcd.crt': ca.cert, 'snapshot.db': randomBytes(2 * 1024 ** 2), 'a.txt': '' }

type Files = Record<string, string | Buffer>

async function pack (entries: Files): Promise<Buffer> {
  const archive = tar.pack()
  const header = { mode: 0o640, mtime: new Date(0) }
  for (const [name, content] of Object.entries(entries)) archive.entry({ ...header, name }, content)
  archive.finalize()
  return gzipSync(await buffer(archive as AsyncIterable<Buffer>), { level: 0 })
}

async function hasEntries (path: string, entries: Files): Promise<boolean> {
  return gunzipSync(readFileSync(path)).equals(gunzipSync(await pack(entries)))
}

async function createHost (t: Test, files: Files): Promise<MemberDir> {
  const memberDir = new MemberDir(scratchDirectory(t))
  await writeMemberFile(memberDir, LEFT)
  for (const [name, content] of Object.entries(files)) {
    await mkdir(dirname(memberDir.join(name)), { recursive: true })
    await writeFile(memberDir.join(name), content)
  }
  return memberDir
}

async function erase (memberDir: MemberDir, left = LEFT): Promise<string[]> {
  return (await eraseCopies(memberDir, left, [ca.key])).map(({ kind }) => kind)
}

function restoreRecord (...cas: CertifiedKey[]): RestoreRecord {
  const targets = cas.map(ca => ({ clusterId: 'b', ca, peerUrls: [], servers: [] }))
  return { request: 'r', clusterId: 'a', revision: 1, issuedAtMs: 1, targets }
}

t.test('a backup loses the proven and the retired keys, and nothing else', async t => {
  const memberDir = await createHost(t, {
    [BACKUP]: await pack({ 'pki/a.key': ca.key, ...DATA, 'pki/former/a.key': retiredCa.key }),
    [`${BACKUP}.lockkeeper-new-00000000`]: 'interrupted'
  })
  t.same(await erase(memberDir), ['rewritten'])
  t.ok(await hasEntries(memberDir.join(BACKUP), DATA))
  t.equal(readdirSync(memberDir.join('backups')).length, 1)
  t.same(await erase(memberDir), [], 'a rerun claims nothing')
})

t.test('a backup keeps the key of another cluster', async t => {
  const kept = { ...DATA, 'pki/b.key': otherCa.key }
  const memberDir = await createHost(t, { [BACKUP]: await pack({ ...kept, 'pki/a.key': ca.key }) })
  t.same(await erase(memberDir), ['unproven'])
  t.ok(await hasEntries(memberDir.join(BACKUP), kept))
})

t.test('a damaged backup stays as it is, and does not hold up the others', async t => {
  const archive = await pack({ 'pki/a.key': ca.key, ...DATA })
  const damaged = archive.subarray(0, -4)
  const memberDir = await createHost(t, { [BACKUP]: damaged, [LATER_BACKUP]: archive })
  t.same(await erase(memberDir), ['damaged', 'rewritten'])
  t.ok(readFileSync(memberDir.join(BACKUP)).equals(damaged))
})

t.test('the operator\'s archives and links are only named', async t => {
  const memberDir = await createHost(t, { 'backups/mine.tar.gz': await pack({ 'pki/a.key': ca.key }) })
  await symlink('mine.tar.gz', memberDir.join(BACKUP))
  t.same(await erase(memberDir), ['unexamined', 'unexamined'])
})

t.test('a copy that fails or differs does not replace the backup', async t => {
  const archive = await pack(DATA)
  const memberDir = await createHost(t, { [BACKUP]: archive })
  const path = memberDir.join(BACKUP)
  const entries = await listEntries(path)
  const changed = entries.map(entry => ({ ...entry, digest: '' }))
  await t.rejects(rewriteArchive(path, changed, () => true, memberDir), { code: 'VerificationFailed' })
  t.ok(readFileSync(path).equals(archive))
  await writeFile(path, archive.subarray(0, 1024 ** 2))
  await t.rejects(rewriteArchive(path, entries, () => true, memberDir), { code: 'Z_BUF_ERROR' })
  t.equal(readdirSync(memberDir.join('backups')).length, 1)
})

t.test('a backup that is in progress is rewritten too, and none follows it', async t => {
  const memberDir = await createHost(t, { [BACKUP]: await pack(DATA) })
  const { erased } = await withBackupLock(memberDir, async () => {
    const erased = erase(memberDir)
    await listEntries(memberDir.join(BACKUP))
    await writeFile(memberDir.join(LATER_BACKUP), await pack({ ...DATA, 'pki/a.key': ca.key }))
    return { erased }
  })
  t.same(await erased, ['rewritten'])
  await writeMemberFile(memberDir, { ...LEFT, etcd: { endpoint: member.clientUrl } })
  t.equal(await backUpNow(memberDir, new AbortController().signal), undefined)
})

t.test('copies are recognized by their content', async t => {
  const request = { ...MEMBER_PROFILE, names: ['m1'] }
  const [leaf, otherLeaf] = [await issueCertificate(ca, request), await issueCertificate(otherCa, request)]
  const erased = {
    'restore.json': JSON.stringify(restoreRecord(ca)),
    'pki/a.key.aside-1': ca.key.replaceAll('\n', '\r\n'),
    'pki/a.key.lockkeeper-old-0000000000000000': retiredCa.key,
    'pki/a.key.lockkeeper-new-00000000': ca.key.slice(0, 100),
    'etcd/state.aside-1/pki/cluster/a.key': ca.key,
    'etcd/state.aside-1/pki/leaf.key': leaf.key,
    'etcd/restore/pki/a.key': ca.key,
    'etcd/restore/previous/pki/a.key': ca.key
  }
  const kept = {
    'pki/trusted.crt': ca.cert,
    'pki/b.key.aside-1': otherCa.key,
    'pki/operator.key': leaf.key,
    'etcd/state.aside-1/pki/leaf.crt': leaf.cert,
    'etcd/state.aside-2/pki/leaf.crt': otherLeaf.cert,
    'etcd/state.aside-2/pki/leaf.key': otherLeaf.key,
    'etcd/member.aside-1/snap/db': ca.key,
    'etcd/restore/etcd/member/snap/db': ca.key
  }
  const memberDir = await createHost(t, { ...erased, ...kept })
  const kinds = await erase(memberDir, { ...LEFT, etcd: { endpoint: 'e', ca: memberDir.join('pki/trusted.crt') } })
  t.same(Object.keys({ ...erased, ...kept }).filter(name => existsSync(memberDir.join(name))), Object.keys(kept))
  t.equal(kinds.filter(kind => kind === 'unproven').length, 3)
})

t.test('a file with the keys of two clusters keeps only the other one\'s', async t => {
  const memberDir = await createHost(t, { 'restore.json': JSON.stringify(restoreRecord(ca, otherCa)) })
  t.same(await erase(memberDir), ['unproven'])
  t.same(findKeys(readFileSync(memberDir.join('restore.json'), 'utf8')), findKeys(otherCa.key))
})

t.test('a restore that is half applied keeps what it needs to finish', async t => {
  const memberDir = await createHost(t, { 'etcd/restore/pki/a.key': ca.key })
  await writeRestoreRecord(memberDir.restoreStagingDir(), restoreRecord(ca))
  await writeRestoreRecord(memberDir, restoreRecord(ca))
  t.same(await erase(memberDir), ['failed'])
  t.ok(existsSync(memberDir.join('etcd/restore/pki/a.key')))
})

t.test('a rerun finishes once the member\'s own keys are gone, but only with a proof', async t => {
  let statement = { clusterId: 'b', holderId: '2', memberIds: ['2'] }
  const server = createServer(ca, (request, response) => {
    response.end(JSON.stringify(createKeyProof(statement, request.url?.slice(-32) ?? '', [ca.key])))
  }).listen(0, '127.0.0.1')
  t.teardown(() => server.close())
  await once(server, 'listening')
  const memberDir = await createHost(t, { [BACKUP]: await pack({ ...DATA, 'pki/a.key': ca.key }) })
  await writeMemberFile(memberDir, { ...LEFT, server: { urls: [], ca: ca.cert } })
  const servers = [`https://127.0.0.1:${(server.address() as AddressInfo).port}`]
  await writeClusterCache(memberDir, { settings: {}, servers })

  t.match(await eraseKeysAfterLeaving(memberDir), [/^Erased/, memberDir.join(BACKUP), /keeps its access/])
  statement = { ...statement, clusterId: 'a' }
  t.match(await eraseKeysAfterLeaving(memberDir), [/^Erased/, /^Removed the keys from 1 /, /keeps its access/])
  t.ok(await hasEntries(memberDir.join(BACKUP), DATA))
})
