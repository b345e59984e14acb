import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { remediesFor } from '../../../../src/cli/platform.ts'
import { prepareBootstrap } from '../../../../src/cluster/bootstrap/preflight.ts'
import { parseExtraFlags } from '../../../../src/member/etcd/config.ts'
import { lockMemberDir, MemberDir } from '../../../../src/member/state/directory.ts'
import { serverMemberDir } from '../../../../src/member/state/discovery.ts'
import { reserveMemberDir, withoutMembership } from '../../../../src/member/state/member-file.ts'
import type { AdmittedMember } from '../../../../src/member/state/member-file.ts'
import { processPlatform } from '../../../../src/platforms/process/platform.ts'
import { writeServerFile } from '../../../../src/server/server-file.ts'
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

const server = {
  url: 'https://10.0.0.1:9443',
  localUrl: 'https://127.0.0.1:9443',
  caFile: '',
  etcd: { endpoints: ['https://10.0.0.7:2379'] },
  overrides: {},
  standalone: false
}

/** Runs the checks of a node's files, and stops before those that need etcd and the network. */
async function check (serverDir: string): Promise<'bootstrap' | 'keep'> {
  const allowed = new Error('the files allow a bootstrap')
  const request = {
    memberDir: serverMemberDir(serverDir),
    serverDir,
    remedies: processPlatform(serverMemberDir(serverDir), 'run', []).remedies,
    remediesFor,
    extraFlags: parseExtraFlags([]),
    settings: {},
    pkiDir: undefined,
    listen: { host: '127.0.0.1', port: 0 },
    chooseMember: async () => Promise.reject(allowed),
    signal: new AbortController().signal
  }
  return prepareBootstrap(request).then(() => 'keep', (error: unknown) => {
    if (error !== allowed) throw error
    return 'bootstrap'
  })
}

const refusal = (message: RegExp): { code: string, message: RegExp } => ({ code: 'PreviousClusterFound', message })

async function createWal (memberDir: string): Promise<void> {
  await mkdir(join(memberDir, 'etcd', 'member', 'wal'), { recursive: true })
  await writeFile(join(memberDir, 'etcd', 'member', 'wal', '0.wal'), '')
}

t.test('bootstraps an empty node, keeps its own member, and refuses once that has lost its data', async t => {
  const dataDir = await temporaryDirectory(t)
  t.equal(await check(dataDir), 'bootstrap')
  await writeMemberFile(new MemberDir(join(dataDir, 'member')), member)
  await t.rejects(check(dataDir), refusal(/has lost its data.*--token-file -/))
  await createWal(join(dataDir, 'member'))
  t.equal(await check(dataDir), 'keep')
})

t.test('refuses to bootstrap beside a joiner\'s member, and says how to start that', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'm2')), member)
  await createWal(join(dataDir, 'members', 'm2'))
  await t.rejects(check(dataDir), refusal(/`lockkeeper join --data-dir \S+m2`/))
})

t.test('refuses to bootstrap over etcd data whose state file is lost', async t => {
  const dataDir = await temporaryDirectory(t)
  await createWal(join(dataDir, 'member'))
  await t.rejects(check(dataDir), refusal(/no usable member\.json/))
})

t.test('refuses to bootstrap beside the data of another etcd, wherever in the directory that is', async t => {
  for (const etcdDir of ['.', 'data', 'bitnami/etcd/data']) {
    const dataDir = await temporaryDirectory(t)
    await mkdir(join(dataDir, etcdDir, 'member', 'wal'), { recursive: true })
    await writeFile(join(dataDir, etcdDir, 'member', 'wal', '0.wal'), '')
    await t.rejects(check(dataDir), { code: 'ForeignDataFound', message: `${join(dataDir, etcdDir)} has the data` })
  }
})

t.test('does not advise moving another etcd\'s data, even out of the member directory', async t => {
  for (const etcdDir of ['data', 'member']) {
    const dataDir = await temporaryDirectory(t)
    await mkdir(join(dataDir, etcdDir, 'member', 'wal'), { recursive: true })
    await writeFile(join(dataDir, etcdDir, 'member', 'wal', '0.wal'), '')
    await t.rejects(check(dataDir), { code: 'ForeignDataFound', message: /^(?!.*\bmove\b).*Leave that etcd/ })
  }
})

t.test('refuses to bootstrap if a local member has left its cluster', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeMemberFile(new MemberDir(join(dataDir, 'members', 'm2')), { ...member, phase: 'left' })
  await t.rejects(check(dataDir), refusal(/m2 left .*--data-dir \S+m2 --move-aside abc --token-file -/))
})

t.test('refuses to bootstrap while a local member is joining', async t => {
  const dataDir = await temporaryDirectory(t)
  const memberDir = new MemberDir(join(dataDir, 'members', 'm2'))
  const { release } = await lockMemberDir({ dataDir: memberDir.path })
  await t.rejects(check(dataDir), refusal(/another process/), 'a joiner is running')
  release()
  t.equal(await check(dataDir), 'bootstrap', 'it stopped before its first request')
  await writeMemberFile(memberDir, withoutMembership(member))
  await t.rejects(check(dataDir), refusal(/not finished joining/), 'its response may have been lost')
  await writeMemberFile(memberDir, { ...member, phase: 'admitted' })
  await t.rejects(check(dataDir), refusal(/not finished joining/), 'the member was admitted')
})

t.test('counts the systemd member\'s directory as soon as it is reserved', async t => {
  const root = await temporaryDirectory(t)
  await createWal(join(root, 'etcd'))
  await t.resolves(check(join(root, 'lockkeeper')), 'another program\'s directory is ignored')
  await reserveMemberDir(new MemberDir(join(root, 'etcd')))
  await t.rejects(check(join(root, 'lockkeeper')), refusal(/etcd has etcd data/))
})

t.test('refuses to bootstrap if the members directory cannot be read', async t => {
  const dataDir = await temporaryDirectory(t)
  // Use a regular file rather than permissions, because tests may run as root.
  await writeFile(join(dataDir, 'members'), '')
  await t.rejects(check(dataDir), { code: 'ENOTDIR', path: join(dataDir, 'members') })
})

t.test('refuses to bootstrap if reading a member\'s state file fails unexpectedly', async t => {
  const dataDir = await temporaryDirectory(t)
  await mkdir(new MemberDir(join(dataDir, 'members', 'm2')).stateFile, { recursive: true })
  await t.rejects(check(dataDir), { code: 'EISDIR' })
})

t.test('ignores regular files in place of member directories', async t => {
  const root = await temporaryDirectory(t)
  await writeFile(join(root, 'etcd'), 'a binary')
  await mkdir(join(root, 'lockkeeper', 'members'), { recursive: true })
  await writeFile(join(root, 'lockkeeper', 'members', 'README'), '')
  await t.resolves(check(join(root, 'lockkeeper')))
})

t.test('refuses to bootstrap after losing the member directory', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeServerFile(dataDir, { ...server, memberDir: join(dataDir, 'member') })
  await t.rejects(check(dataDir), refusal(/`lockkeeper run --token-file -`/))
})

t.test('refuses to bootstrap after serving an external cluster, and lists its endpoints', async t => {
  const dataDir = await temporaryDirectory(t)
  await writeServerFile(dataDir, server)
  await t.rejects(check(dataDir), {
    code: 'PreviousClusterFound',
    message: /https:\/\/10\.0\.0\.7:2379.*--etcd-endpoints/
  })
})
