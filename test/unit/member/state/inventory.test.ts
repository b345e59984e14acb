import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { listMemberDirs, readInventory, selectActiveMember } from '../../../../src/member/state/inventory.ts'
import type { HostMember } from '../../../../src/member/state/inventory.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { writeMemberFile } from '../../../support/member-file.ts'
import { scratchDirectory } from '../../../support/scratch.ts'

const member: AdmittedMember = {
  node: 'm2',
  peerUrl: 'https://10.0.0.2:2380',
  clientUrl: 'https://127.0.0.1:2379',
  phase: 'joined',
  memberId: 'abc',
  clusterId: 'c',
  etcd: { endpoint: 'https://127.0.0.1:2379', ca: undefined, cert: undefined, key: undefined }
}

const select = async (dataDir: string): Promise<HostMember | undefined> =>
  selectActiveMember(await readInventory(dataDir))

t.test('finds a member in the server\'s or the default data directory', async t => {
  for (const memberDir of ['lockkeeper/member', 'lockkeeper/members/m2']) {
    const root = scratchDirectory(t)
    await writeMemberFile(new MemberDir(join(root, memberDir)), { ...member, phase: 'started' })
    t.match(await select(join(root, 'lockkeeper')),
      { memberDir: { path: join(root, memberDir) } })
  }
})

t.test('prefers a member that has rejoined to one that has lost its data', async t => {
  const dataDir = scratchDirectory(t)
  const rejoinedDir = join(dataDir, 'members', 'm2')
  for (const dir of [join(dataDir, 'member'), rejoinedDir]) await writeMemberFile(new MemberDir(dir), member)
  const walDir = join(rejoinedDir, 'etcd', 'member', 'wal')
  await mkdir(walDir, { recursive: true })
  await writeFile(join(walDir, '0.wal'), '')
  t.equal((await select(dataDir))?.memberDir.path, rejoinedDir)
})

t.test('only the default data directory leads to the member of etcd.service', async t => {
  const listPaths = (dataDir: string): string[] => listMemberDirs(dataDir).map(({ path }) => path)
  t.ok(listPaths('/var/lib/lockkeeper').includes('/var/lib/etcd'))
  t.same(listPaths('/var/lib/lockeeper'), ['/var/lib/lockeeper/member'])
  const root = scratchDirectory(t)
  await writeMemberFile(new MemberDir(join(root, 'etcd')), member)
  t.equal(await select(join(root, 'lockkeeper')), undefined)
})

t.test('an unreadable member does not hide the others', async t => {
  const dataDir = scratchDirectory(t)
  await mkdir(join(dataDir, 'members', 'a', 'member.json'), { recursive: true })
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'b')), member)
  t.match((await readInventory(dataDir)).entries,
    [{ memberDir: { path: join(dataDir, 'members', 'a') }, error: Error }, { member: { node: 'm2' } }])
})

t.test('a server does not choose between members of different clusters', async t => {
  const dataDir = scratchDirectory(t)
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'a')), member)
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'b')), { ...member, clusterId: 'd' })
  await t.rejects(select(dataDir), { code: 'MemberAmbiguous' })
})

t.test('a member\'s own directory leads to that member alone, and to its node\'s server', async t => {
  const serverDir = scratchDirectory(t)
  const paths = [join(serverDir, 'member'), join(serverDir, 'members', 'a')]
  for (const path of paths) await writeMemberFile(new MemberDir(path), member)
  for (const path of paths) {
    const inventory = await readInventory(path)
    t.same([inventory.serverDir, inventory.entries.map(({ memberDir }) => memberDir.path)], [serverDir, [path]])
  }
})
