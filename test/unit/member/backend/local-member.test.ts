import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { checkMayBootstrap } from '../../../../src/member/backend/local-member.ts'
import { lockMemberDir } from '../../../../src/member/state/directory.ts'
import { findHostMember, listMemberDirs } from '../../../../src/member/state/discovery.ts'
import {
  memberFilePath, reserveMemberDir, withoutMembership, writeMemberFile
} from '../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { writeServerFile } from '../../../../src/server/server-file.ts'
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

const server = {
  url: 'https://10.0.0.1:9443',
  localUrl: 'https://127.0.0.1:9443',
  caFile: '',
  etcd: { endpoints: ['https://10.0.0.7:2379'] },
  overrides: {},
  standalone: false
}

async function check (dataDir: string, flags: Partial<Parameters<typeof checkMayBootstrap>[0]> = {}): Promise<void> {
  return checkMayBootstrap({ dataDir, listen: { host: '127.0.0.1', port: 9443 }, ...flags }, listMemberDirs(dataDir))
}

async function createWal (memberDir: string): Promise<void> {
  await mkdir(join(memberDir, 'etcd', 'member', 'wal'), { recursive: true })
  await writeFile(join(memberDir, 'etcd', 'member', 'wal', '0.wal'), '')
}

t.test('finds a member in the server\'s, the default or the systemd data directory', async t => {
  for (const memberDir of ['lockkeeper/member', 'lockkeeper/members/m2', 'etcd']) {
    const root = await temporaryDirectory(t)
    await writeMemberFile(join(root, memberDir), { ...member, phase: 'started' })
    t.match(await findHostMember(listMemberDirs(join(root, 'lockkeeper'))), { dataDir: join(root, memberDir) })
  }
})

t.test('prefers a member that has rejoined to one that has lost its data', async t => {
  const dataDir = await temporaryDirectory(t)
  const rejoinedDir = join(dataDir, 'members', 'm2')
  for (const memberDir of [join(dataDir, 'member'), rejoinedDir]) await writeMemberFile(memberDir, member)
  await createWal(rejoinedDir)
  t.equal((await findHostMember(listMemberDirs(dataDir)))?.dataDir, rejoinedDir)
})

t.test('bootstraps by itself only on loopback, and never for a service', async t => {
  const dataDir = await temporaryDirectory(t)
  await t.resolves(check(dataDir))
  for (const host of [undefined, '10.0.0.1']) {
    await t.rejects(check(dataDir, { listen: { host, port: 9443 } }), { code: 'InitRequired' })
    await t.resolves(check(dataDir, { listen: { host, port: 9443 }, init: true }))
  }
  await t.rejects(check(dataDir, { memberDir: join(dataDir, 'etcd'), init: true }), { code: 'MemberNotFound' })
})

t.test('refuses to bootstrap over etcd data whose state file is lost', async t => {
  const dataDir = await temporaryDirectory(t)
  await createWal(join(dataDir, 'member'))
  await t.rejects(check(dataDir), { code: 'DataExists' })
})

t.test('refuses to bootstrap if a local member has left its cluster', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeMemberFile(join(dataDir, 'members', 'm2'), { ...member, phase: 'left' })
  await t.rejects(check(dataDir), {
    code: 'LocalMemberLeft',
    message: /m2 .*--data-dir \S+m2 --move-aside abc --token-file -/
  })
})

t.test('refuses to bootstrap while a local member is joining', async t => {
  const dataDir = await temporaryDirectory(t)
  const memberDir = join(dataDir, 'members', 'm2')
  await writeMemberFile(memberDir, { ...member, phase: 'admitted' })
  await t.rejects(check(dataDir), { code: 'LocalMemberJoining' }, 'the member was admitted')
  await writeMemberFile(memberDir, withoutMembership(member))
  await t.resolves(check(dataDir), 'an abandoned join attempt is ignored')
  const { release } = await lockMemberDir({ dataDir: memberDir })
  await t.rejects(check(dataDir), { code: 'LocalMemberJoining' }, 'a joiner is running')
  release()
})

t.test('treats a systemd member as joining as soon as its directory is reserved', async t => {
  const root = await temporaryDirectory(t)
  await mkdir(join(root, 'etcd'))
  await t.resolves(check(join(root, 'lockkeeper')), 'an empty directory is ignored')
  await reserveMemberDir(join(root, 'etcd'))
  await t.rejects(check(join(root, 'lockkeeper')), { code: 'LocalMemberJoining' })
})

t.test('refuses to bootstrap if the members directory cannot be read', async t => {
  const dataDir = await temporaryDirectory(t)
  // Use a regular file rather than permissions, because tests may run as root.
  await writeFile(join(dataDir, 'members'), '')
  await t.rejects(check(dataDir), { code: 'ENOTDIR', path: join(dataDir, 'members') })
})

t.test('refuses to bootstrap if reading a member\'s state file fails unexpectedly', async t => {
  const dataDir = await temporaryDirectory(t)
  await mkdir(memberFilePath(join(dataDir, 'members', 'm2')), { recursive: true })
  await t.rejects(check(dataDir), { code: 'EISDIR' })
})

t.test('ignores regular files in place of member directories', async t => {
  const root = await temporaryDirectory(t)
  await writeFile(join(root, 'etcd'), 'a binary')
  await mkdir(join(root, 'lockkeeper', 'members'), { recursive: true })
  await writeFile(join(root, 'lockkeeper', 'members', 'README'), '')
  await t.resolves(check(join(root, 'lockkeeper')))
})

t.test('refuses to bootstrap after losing the member directory, even with --init', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeServerFile(dataDir, { ...server, memberDir: join(dataDir, 'member') })
  await t.rejects(check(dataDir, { init: true }),
    { code: 'PreviousClusterFound', message: /`lockkeeper join --data-dir \S+\/member --token-file -`/ })
})

t.test('refuses to bootstrap after serving an external cluster, and lists its endpoints', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeServerFile(dataDir, server)
  await t.rejects(check(dataDir), {
    code: 'PreviousClusterFound',
    message: /https:\/\/10\.0\.0\.7:2379.*--etcd-endpoints/
  })
})
