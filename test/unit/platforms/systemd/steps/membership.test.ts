import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import t from 'tap'
import { replaceCas } from '../../../../../src/member/state/certificates.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import { moveDataAside } from '../../../../../src/member/storage/data-dir.ts'
import { createCa } from '../../../../../src/pki/certificates.ts'
import { storeCas } from '../../../../../src/pki/trust/member-store.ts'
import { restoreMemberDir, snapshotMemberDir } from '../../../../../src/platforms/systemd/steps/membership.ts'
import { listCrashStates } from '../../../support/flushes.ts'
import { scratchDirectory } from '../../../../support/scratch.ts'

type Files = Record<string, string>

function memberFiles (memberId: string): Files {
  const urls = { peerUrl: 'https://a:2380', clientUrl: 'https://a:2379' }
  const state = { node: 'a', ...urls, phase: 'started', memberId, clusterId: 'c' }
  return { 'member.json': JSON.stringify(state), 'pki/ca.crt': memberId, [`pki/${memberId}.key`]: '' }
}

function write (directory: string, files: Files): void {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), content)
  }
}

function read (directory: string): Files {
  return Object.fromEntries(readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter(entry => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name))
    .map(path => [relative(directory, path), readFileSync(path, 'utf8')]))
}

const LAYOUTS: Record<string, Files> = {
  'a directory with unrelated files': { 'snapshot.db': 'old' },
  'a member that was moved aside': { ...memberFiles('1'), 'etcd/member/wal/0.wal': 'old' },
  'another tool\'s member that was moved aside': { 'member/wal/0.wal': 'old' }
}

for (const [name, files] of Object.entries(LAYOUTS)) {
  t.test(`deletes a new member's files and restores ${name}`, async t => {
    const directory = new MemberDir(scratchDirectory(t))
    write(directory.path, files)
    const snapshot = await snapshotMemberDir(directory)
    await moveDataAside(snapshot.etcdDir)
    write(directory.path, { ...memberFiles('2'), 'etcd.env': '', 'backups/new': '', 'etcd/member/wal/0.wal': 'new' })
    await restoreMemberDir(directory, snapshot)
    t.same(read(directory.path), files)
  })
}

t.test('keeps existing backups', async t => {
  const directory = new MemberDir(t.testdir({ backups: { old: 'saved' } }))
  await restoreMemberDir(directory, await snapshotMemberDir(directory))
  t.same(read(directory.path), { 'backups/old': 'saved' })
})

t.test('keeps the data that an existing member wrote in the meantime', async t => {
  for (const data of [{}, { 'etcd/member/wal/0.wal': 'old' }]) {
    const directory = new MemberDir(scratchDirectory(t))
    write(directory.path, { ...memberFiles('1'), ...data })
    const snapshot = await snapshotMemberDir(directory)
    write(directory.path, { 'etcd/member/wal/0.wal': 'new' })
    await restoreMemberDir(directory, snapshot)
    t.same(read(directory.path), { ...memberFiles('1'), 'etcd/member/wal/0.wal': 'new' })
  }
})

t.test('a rollback removes the temporary file of a write that it has interrupted', async t => {
  const directory = new MemberDir(scratchDirectory(t))
  const snapshot = await snapshotMemberDir(directory)
  writeFileSync(directory.join('served.json.lockkeeper-new-352f30a8'), '')
  writeFileSync(directory.join('etcd.env.new'), '')
  await restoreMemberDir(directory, snapshot)
  t.same((await snapshotMemberDir(directory)).entries, [])
})

t.test('a power failure during a rollback loses no CA key that the join has renamed', async t => {
  const memberDir = new MemberDir(scratchDirectory(t))
  const ca = await createCa('etcd-ca')
  await storeCas(memberDir, { ca, clusterCa: undefined })
  const snapshot = await snapshotMemberDir(memberDir)
  await replaceCas(memberDir, { ca: undefined, clusterCa: undefined }, { hasSameClusterId: false })
  for (const path of await listCrashStates(t, memberDir.path, async () => restoreMemberDir(memberDir, snapshot))) {
    const keyFiles = readdirSync(join(path, 'pki')).filter(name => /^ca\.key(?:$|\.aside-)/.test(name))
    t.not(keyFiles.length, 0)
  }
  t.strictSame(readdirSync(memberDir.join('pki')).sort(), ['ca.crt', 'ca.key'])
})
