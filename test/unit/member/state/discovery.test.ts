import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { findHostMember, listHostMembers, listMemberDirs } from '../../../../src/member/state/discovery.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { temporaryDirectory } from '../../../support/server.ts'

const member: AdmittedMember = {
  node: 'm2',
  peerUrl: 'https://10.0.0.2:2380',
  clientUrl: 'https://127.0.0.1:2379',
  phase: 'joined',
  memberId: 'abc',
  clusterId: 'c',
  etcd: { endpoint: 'https://127.0.0.1:2379', ca: undefined, cert: undefined, key: undefined }
}

t.test('finds a member in the server\'s or the default data directory', async t => {
  for (const memberDir of ['lockkeeper/member', 'lockkeeper/members/m2']) {
    const root = await temporaryDirectory(t)
    await writeMemberFile(new MemberDir(join(root, memberDir)), { ...member, phase: 'started' })
    t.match(await findHostMember(listMemberDirs(join(root, 'lockkeeper'))),
      { memberDir: { path: join(root, memberDir) } })
  }
})

t.test('prefers a member that has rejoined to one that has lost its data', async t => {
  const dataDir = await temporaryDirectory(t)
  const rejoinedDir = join(dataDir, 'members', 'm2')
  for (const dir of [join(dataDir, 'member'), rejoinedDir]) await writeMemberFile(new MemberDir(dir), member)
  const walDir = join(rejoinedDir, 'etcd', 'member', 'wal')
  await mkdir(walDir, { recursive: true })
  await writeFile(join(walDir, '0.wal'), '')
  t.equal((await findHostMember(listMemberDirs(dataDir)))?.memberDir.path, rejoinedDir)
})

t.test('only the default data directory leads to the member of etcd.service', async t => {
  const listPaths = (dataDir: string): string[] => listMemberDirs(dataDir).map(({ path }) => path)
  t.ok(listPaths('/var/lib/lockkeeper').includes('/var/lib/etcd'))
  t.same(listPaths('/var/lib/lockeeper'), ['/var/lib/lockeeper/member'])
  const root = await temporaryDirectory(t)
  await writeMemberFile(new MemberDir(join(root, 'etcd')), member)
  t.equal(await findHostMember(listMemberDirs(join(root, 'lockkeeper'))), undefined)
})

t.test('an unreadable member does not hide the others', async t => {
  const dataDir = await temporaryDirectory(t)
  await mkdir(join(dataDir, 'members', 'a', 'member.json'), { recursive: true })
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'b')), member)
  t.match(await listHostMembers(listMemberDirs(dataDir)),
    { members: [{ member: { node: 'm2' } }], unreadable: [{ memberDir: { path: join(dataDir, 'members', 'a') } }] })
})

t.test('a server does not choose between members of different clusters', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'a')), member)
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'b')), { ...member, clusterId: 'd' })
  await t.rejects(findHostMember(listMemberDirs(dataDir)), { code: 'MemberAmbiguous' })
})
