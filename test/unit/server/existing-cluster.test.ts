import t from 'tap'
import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { reserveMemberDir, writeMemberFile } from '../../../src/member/state-file.ts'
import type { MemberFile } from '../../../src/member/state-file.ts'
import { lockMemberDir } from '../../../src/member/directory.ts'
import { writeServerFile } from '../../../src/server/state-file.ts'
import { findJoinedCluster, embeddedClientFiles, requireNoPreviousCluster } from '../../../src/server/existing-cluster.ts'
import { temporaryDirectory } from '../../support/server.ts'

const member: MemberFile = {
  node: 'm2',
  peerUrl: 'https://10.0.0.2:2380',
  clientUrl: 'https://127.0.0.1:2379',
  phase: 'joined',
  memberId: 'abc',
  etcd: { endpoint: 'https://127.0.0.1:2379', ca: undefined, cert: undefined, key: undefined }
}

t.test('a server beside a member serves its cluster, wherever that member is kept', async t => {
  for (const [place, phase] of [['lockkeeper/members/m2', 'joined'], ['etcd', 'started']] as const) {
    const state = await temporaryDirectory(t)
    await writeMemberFile(join(state, place), { ...member, phase })
    t.match(await findJoinedCluster(join(state, 'lockkeeper')), { access: { endpoints: [member.clientUrl] } }, place)
  }
})

t.test('beside one that is to join a cluster, or has left it, no other cluster is begun', async t => {
  const state = await temporaryDirectory(t)
  const directory = join(state, 'members', 'm2')
  await writeMemberFile(directory, { ...member, phase: 'left' })
  await t.rejects(findJoinedCluster(state), /m2 has left .*--data-dir \S+m2 --move-aside abc TOKEN/)
  await writeMemberFile(directory, { ...member, phase: 'admitted' })
  await t.rejects(findJoinedCluster(state), /is still joining/, 'it was let in')
  await writeMemberFile(directory, { ...member, phase: 'intended' })
  t.equal(await findJoinedCluster(state), undefined, 'it has asked once, and nobody asks any more')
  const { release } = await lockMemberDir({ dataDir: directory })
  await t.rejects(findJoinedCluster(state), /is still joining/, 'a joiner runs')
  release()
})

t.test('a member that systemd runs is one that is to join from its first start on', async t => {
  const state = await temporaryDirectory(t)
  await mkdir(join(state, 'etcd'))
  t.equal(await findJoinedCluster(join(state, 'lockkeeper')), undefined, 'an empty directory may be anybody\'s')
  await reserveMemberDir(join(state, 'etcd'))
  await t.rejects(findJoinedCluster(join(state, 'lockkeeper')), /is still joining/)
})

t.test('where the members cannot be read, no cluster is begun', async t => {
  const state = await temporaryDirectory(t)
  await writeFile(join(state, 'members'), 'tests may run as root, who can read every directory')
  await t.rejects(findJoinedCluster(state), /members/)
})

t.test('what lies beside the server\'s data and is no member\'s is none of its business', async t => {
  const state = await temporaryDirectory(t)
  await writeFile(join(state, 'etcd'), 'a program')
  await mkdir(join(state, 'lockkeeper', 'members'), { recursive: true })
  await writeFile(join(state, 'lockkeeper', 'members', 'notes'), '')
  t.equal(await findJoinedCluster(join(state, 'lockkeeper')), undefined)
})

t.test('a server that has served a cluster begins no other one, and says how it comes back to the first', async t => {
  const state = await temporaryDirectory(t)
  const known = { url: 'https://10.0.0.1:9443', caFile: '' }
  await requireNoPreviousCluster(state, '10.0.0.1')
  const own = { endpoints: ['https://127.0.0.1:2379'], ca: '', ...embeddedClientFiles(state) }
  await writeServerFile(state, { ...known, etcd: own })
  await t.rejects(
    requireNoPreviousCluster(state, '10.0.0.1'),
    /its data is lost.* `lockkeeper join .*--name lockkeeper --peer-url https:\/\/10\.0\.0\.1:2380 TOKEN`/
  )
  const elsewhere = { endpoints: ['https://10.0.0.7:2379'], ca: '', cert: 'client.crt', key: 'client.key' }
  await writeServerFile(state, { ...known, etcd: elsewhere })
  await t.rejects(requireNoPreviousCluster(state, '10.0.0.1'), /at https:\/\/10\.0\.0\.7:2379.*--etcd-endpoints/)
})
