import { execFile } from 'node:child_process'
import { mkdir, readdir, rename } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { bootstrapCluster, canBootstrapIn, splitSharedFlags } from '../../../../src/cluster/bootstrap/bootstrap.ts'
import { MemberDir } from '../../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../../src/member/state/member-file.ts'
import { readLocalMember } from '../../../../src/member/storage/local-member.ts'
import { createClusterPki } from '../../../../src/pki/trust/pki-dir.ts'
import { findTestEtcd } from '../../../support/etcd.ts'
import { commandLine, temporaryDirectory } from '../../../support/server.ts'

const { signal } = new AbortController()

t.test('separates cluster settings from the flags of the first member', async t => {
  const args = ['--quota-backend-bytes', '4000000', '--log-level', 'debug', '-election-timeout=2000', '--enable-pprof']
  t.same(splitSharedFlags(args), {
    shared: { 'quota-backend-bytes': '4000000', 'election-timeout': '2000' },
    local: ['--log-level', 'debug', '--enable-pprof']
  })
})

t.test('bootstraps once, and starts over only if it was interrupted before the commit', async t => {
  const memberDir = new MemberDir(await temporaryDirectory(t))
  const etcdDir = memberDir.join('etcd')
  // The peer URL is not a local address: the temporary etcd must listen only on loopback.
  const identity = { name: 'm1', peerUrl: 'https://192.0.2.1:2380' }
  const spec = { ...identity, memberDir, settings: {}, pki: await createClusterPki(), etcdBinary: await findTestEtcd() }
  await t.rejects(bootstrapCluster({ ...spec, window: { opensAtMs: 0, closesAtMs: 1 } }, signal),
    { code: 'BootstrapExpired' })
  await bootstrapCluster(spec, signal)
  const first = await readMemberFile(memberDir)
  t.match(await readLocalMember(etcdDir), { id: first?.memberId, clusterId: first?.clusterId, name: 'm1' })
  t.same(await readdir(etcdDir), ['member'])
  await t.rejects(bootstrapCluster(spec, signal), { code: 'DataExists' })

  await rename(join(etcdDir, 'member'), memberDir.join('lost'))
  t.notOk(canBootstrapIn(memberDir), 'missing data is not an invitation to bootstrap')

  await mkdir(join(etcdDir, 'bootstrap'))
  await rename(memberDir.join('lost'), join(etcdDir, 'bootstrap', 'member'))
  await bootstrapCluster(spec, signal)
  t.not((await readMemberFile(memberDir))?.clusterId, first?.clusterId)
})

t.test('the installer\'s subcommand bootstraps from what it receives as JSON', async t => {
  const memberDir = new MemberDir(await temporaryDirectory(t))
  const identity = { name: 'm1', peerUrl: 'https://192.0.2.1:2380' }
  const spec = { ...identity, memberDir, settings: {}, pki: await createClusterPki(), etcdBinary: await findTestEtcd() }
  const [file = '', ...args] = commandLine(['install', 'bootstrap'])
  const finished = promisify(execFile)(file, args)
  finished.child.stdin?.write(`${JSON.stringify(spec)}\n`)
  await finished
  t.has(await readMemberFile(memberDir), { node: 'm1', phase: 'joined' })
})
