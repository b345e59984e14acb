import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import { lockMemberDir } from '../../../src/member/directory.ts'
import { memberFilePath, reserveMemberDir, writeMemberFile } from '../../../src/member/state-file.ts'
import type { MemberFile } from '../../../src/member/state-file.ts'
import {
  embeddedClientFiles, findJoinedCluster, requireNoPreviousCluster
} from '../../../src/server/existing-cluster.ts'
import { writeServerFile } from '../../../src/server/state-file.ts'
import { temporaryDirectory } from '../../support/server.ts'

const member: MemberFile = {
  node: 'm2',
  peerUrl: 'https://10.0.0.2:2380',
  clientUrl: 'https://127.0.0.1:2379',
  phase: 'joined',
  memberId: 'abc',
  etcd: { endpoint: 'https://127.0.0.1:2379', ca: undefined, cert: undefined, key: undefined }
}

const server = { url: 'https://10.0.0.1:9443', localUrl: 'https://127.0.0.1:9443', caFile: '', policy: DEFAULT_POLICY }

t.test('finds the cluster of a member in the default or the systemd data directory', async t => {
  for (const [memberDir, phase] of [['lockkeeper/members/m2', 'joined'], ['etcd', 'started']] as const) {
    const root = await temporaryDirectory(t)
    await writeMemberFile(join(root, memberDir), { ...member, phase })
    t.match(await findJoinedCluster(join(root, 'lockkeeper')), { access: { endpoints: [member.clientUrl] } }, memberDir)
  }
})

t.test('refuses to bootstrap if a local member has left its cluster', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeMemberFile(join(dataDir, 'members', 'm2'), { ...member, phase: 'left' })
  await t.rejects(findJoinedCluster(dataDir), {
    code: 'LocalMemberLeft',
    message: /m2 .*--data-dir \S+m2 --move-aside abc TOKEN/
  })
})

t.test('refuses to bootstrap while a local member is joining', async t => {
  const dataDir = await temporaryDirectory(t)
  const memberDir = join(dataDir, 'members', 'm2')
  await writeMemberFile(memberDir, { ...member, phase: 'admitted' })
  await t.rejects(findJoinedCluster(dataDir), { code: 'LocalMemberJoining' }, 'the member was admitted')
  await writeMemberFile(memberDir, { ...member, phase: 'intended' })
  t.equal(await findJoinedCluster(dataDir), undefined, 'an abandoned join attempt is ignored')
  const { release } = await lockMemberDir({ dataDir: memberDir })
  await t.rejects(findJoinedCluster(dataDir), { code: 'LocalMemberJoining' }, 'a joiner is running')
  release()
})

t.test('treats a systemd member as joining as soon as its directory is reserved', async t => {
  const root = await temporaryDirectory(t)
  await mkdir(join(root, 'etcd'))
  t.equal(await findJoinedCluster(join(root, 'lockkeeper')), undefined, 'an empty directory is ignored')
  await reserveMemberDir(join(root, 'etcd'))
  await t.rejects(findJoinedCluster(join(root, 'lockkeeper')), { code: 'LocalMemberJoining' })
})

t.test('refuses to bootstrap if the members directory cannot be read', async t => {
  const dataDir = await temporaryDirectory(t)
  // Use a regular file rather than permissions, because tests may run as root.
  await writeFile(join(dataDir, 'members'), '')
  await t.rejects(findJoinedCluster(dataDir), { code: 'ENOTDIR', path: join(dataDir, 'members') })
})

t.test('refuses to bootstrap if reading a member\'s state file fails unexpectedly', async t => {
  const dataDir = await temporaryDirectory(t)
  await mkdir(memberFilePath(join(dataDir, 'members', 'm2')), { recursive: true })
  await t.rejects(findJoinedCluster(dataDir), { code: 'EISDIR' })
})

t.test('ignores regular files in place of member directories', async t => {
  const root = await temporaryDirectory(t)
  await writeFile(join(root, 'etcd'), 'a binary')
  await mkdir(join(root, 'lockkeeper', 'members'), { recursive: true })
  await writeFile(join(root, 'lockkeeper', 'members', 'README'), '')
  t.equal(await findJoinedCluster(join(root, 'lockkeeper')), undefined)
})

t.test('allows a server to bootstrap on its first start', async t => {
  await t.resolves(requireNoPreviousCluster(await temporaryDirectory(t), '10.0.0.1'))
})

t.test('refuses to bootstrap after losing the embedded etcd data, and explains how to rejoin', async t => {
  const dataDir = await temporaryDirectory(t)
  const etcd = { endpoints: ['https://127.0.0.1:2379'], ca: '', ...embeddedClientFiles(dataDir) }
  await writeServerFile(dataDir, { ...server, etcd })
  await t.rejects(requireNoPreviousCluster(dataDir, '10.0.0.1'), {
    code: 'PreviousClusterFound',
    message: /data is missing.*`lockkeeper join .*--name lockkeeper --peer-url https:\/\/10\.0\.0\.1:2380 TOKEN`/s
  })
})

t.test('refuses to bootstrap after serving an external cluster, and lists its endpoints', async t => {
  const dataDir = await temporaryDirectory(t)
  const etcd = { endpoints: ['https://10.0.0.7:2379'], ca: '', cert: 'client.crt', key: 'client.key' }
  await writeServerFile(dataDir, { ...server, etcd })
  await t.rejects(requireNoPreviousCluster(dataDir, '10.0.0.1'), {
    code: 'PreviousClusterFound',
    message: /https:\/\/10\.0\.0\.7:2379.*--etcd-endpoints/
  })
})
