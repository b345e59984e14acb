import { execFileSync } from 'node:child_process'
import { rmSync, symlinkSync, writeFileSync } from 'node:fs'
import t from 'tap'
import { readFence } from '../../../../src/member/fencing/files.ts'
import { readRestoreRecord } from '../../../../src/member/fencing/restore-record.ts'
import { readClusterCache } from '../../../../src/member/state/cluster-cache.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile, readRecordedMember } from '../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { readLocalMember } from '../../../../src/member/storage/local-member.ts'
import { readWalMetadata } from '../../../../src/member/storage/wal.ts'
import { startMember } from '../../../support/etcd.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { until } from '../../../support/until.ts'

const URLS = { peerUrl: 'https://10.0.0.1:2380', clientUrl: 'https://10.0.0.1:2379' }
const MEMBER: AdmittedMember = { node: 'm1', ...URLS, phase: 'joined', memberId: 'a1', clusterId: 'c1' }

t.test('reads back the names and URLs that adopted members have', async t => {
  const dir = new MemberDir(scratchDirectory(t))
  for (const fields of [
    { node: 'ip-10-0-0-1.eu-west-1.compute.internal' }, { node: 'Infra_0 (zürich)' },
    { peerUrl: 'http://[fd00::1]:2380', clientUrl: 'unixs://localhost:2379' }, { memberId: 'ffffffffffffffff' },
    { server: { urls: ['https://lb.example/join'], ca: 'PEM\nPEM\n' }, runningFlags: { 'election-timeout': '1000' } }
  ]) {
    await writeMemberFile(dir, { ...MEMBER, ...fields })
    t.same(await readMemberFile(dir), { ...MEMBER, ...fields })
  }
})

t.test('ignores a state file with an invalid field', async t => {
  const dir = new MemberDir(scratchDirectory(t))
  for (const fields of [
    { memberId: 'a1\0ExecCondition=+/x' }, { memberId: 'a1\n' }, { clusterId: '$(id)' }, { node: 'm1\nRun this' },
    { node: 'x'.repeat(5_000) }, { phase: 'other' }, { peerUrl: 'https://10.0.0.1\n:2380' }, { clientUrl: 'none' },
    { etcd: { endpoint: MEMBER.clientUrl, key: 0 } }, { server: { urls: ['\u001b[2J'], ca: '' } },
    { runningFlags: { '\r': '1' } }, { inheritedFlags: { a: {} } }, { padding: 'x'.repeat(2 ** 20) }
  ]) {
    writeFileSync(dir.stateFile, JSON.stringify({ ...MEMBER, ...fields }))
    t.equal(await readMemberFile(dir), undefined, JSON.stringify(fields).slice(0, 60))
  }
})

t.test('takes the IDs that a state file lacks from etcd\'s data', async t => {
  const dir = new MemberDir(t.testdir({ 'member.json': JSON.stringify({ node: 'm1', ...URLS, phase: 'joined' }) }))
  t.equal(await readMemberFile(dir), undefined, 'without data')
  const etcd = await startMember(t, { name: 'm1', dataDir: dir.join('etcd') })
  await etcd.ready()
  await etcd.stop()
  t.same(await readMemberFile(dir), { ...MEMBER, ...await readWalMetadata(dir.join('etcd', 'member', 'wal')) })
})

t.test('etcd\'s data decides the IDs of a member that has run, whatever started it', async t => {
  const dir = new MemberDir(scratchDirectory(t))
  const etcd = await startMember(t, { name: 'm1', dataDir: dir.join('etcd') })
  await etcd.ready()
  // Just after its start, etcd has no handler for SIGTERM yet, and would exit without committing its database.
  await until('the database lists the member', async () => readLocalMember(etcd.dataDir))
  await etcd.stop()
  const dataIds = await readWalMetadata(dir.join('etcd', 'member', 'wal'))
  const recordedIds = { memberId: MEMBER.memberId, clusterId: MEMBER.clusterId }
  const original = { url: URLS.clientUrl, raftIndex: 9 }
  const cases: Record<string, [Partial<AdmittedMember>, hasBeenReady: boolean, expected: object]> = {
    'a promoted member': [{}, false, dataIds],
    'a member under systemd': [{ phase: 'started' }, true, dataIds],
    'a copy whose data was replaced': [{ phase: 'started', original }, false, { ...dataIds, original: undefined }],
    'a new member in the wrong cluster': [{ phase: 'started' }, false, recordedIds],
    'a member that has left': [{ phase: 'left' }, true, recordedIds],
    'the data of another node': [{ peerUrl: URLS.peerUrl }, true, recordedIds]
  }
  for (const [name, [fields, hasBeenReady, expected]] of Object.entries(cases)) {
    await writeMemberFile(dir, { ...MEMBER, peerUrl: etcd.peerUrl, ...fields })
    if (hasBeenReady) writeFileSync(dir.lastGoodFile, 'ETCD_NAME=m1\n')
    t.has(await readMemberFile(dir), expected, name)
    t.has(await readRecordedMember(dir), recordedIds, `${name}, as recorded`)
    rmSync(dir.lastGoodFile, { force: true })
  }
})

t.test('keeps the previous state rather than write a file that it would ignore', async t => {
  const dir = new MemberDir(scratchDirectory(t))
  await writeMemberFile(dir, MEMBER)
  await t.rejects(writeMemberFile(dir, { ...MEMBER, node: 'm\n1' }), { message: /cannot write/ })
  t.same(await readMemberFile(dir), MEMBER)
})

t.test('does not block on a FIFO or a device', async t => {
  const dir = new MemberDir(scratchDirectory(t))
  execFileSync('mkfifo', ['member.json', 'cluster.json', 'fenced.json'], { cwd: dir.path })
  t.equal(await readMemberFile(dir), undefined)
  t.same((await readClusterCache(dir)).servers, [])
  t.equal(await readFence(dir, MEMBER), undefined)
  rmSync(dir.stateFile)
  symlinkSync('/dev/zero', dir.stateFile)
  t.equal(await readMemberFile(dir), undefined)
})

t.test('skips the invalid URLs in the cached server list', async t => {
  const servers = ['https://a:9443', 'https://b\n:9443', 'file:///etc/shadow', '']
  const dir = t.testdir({ 'cluster.json': JSON.stringify({ settings: {}, servers }) })
  t.same((await readClusterCache(new MemberDir(dir))).servers, ['https://a:9443'])
})

t.test('does not mistake a malformed restore record for a missing one', async t => {
  const dir = t.testdir({ 'restore.json': JSON.stringify({ request: '', clusterId: '\0', revision: 1, fences: [] }) })
  await t.rejects(readRestoreRecord(new MemberDir(dir)), { code: 'RestoreIncomplete' })
})
