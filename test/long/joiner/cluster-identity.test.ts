/** Tests the adoption of existing etcd data, and the handling of data and peers that belong to a different cluster. */
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { deliverFenceNotice } from '../../../src/member/fencing/client.ts'
import { signNotice } from '../../../src/member/fencing/notice.ts'
import { MemberDir, readDataIds } from '../../../src/member/state/directory.ts'
import { readMemberFile } from '../../../src/member/state/member-file.ts'
import { locateMemberCas } from '../../../src/pki/trust/layout.ts'
import { capture } from '../../support/capture.ts'
import { startCluster, startMember } from '../../support/etcd.ts'
import type { TestMember } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createRawClient } from '../../support/raw-client.ts'
import {
  asJoiner, createJoinToken, lockkeeper, runJoin, startCommand, startJoiner, startServer, startVoter, temporaryDirectory
} from '../../support/server.ts'
import type { Joiner } from '../../support/server.ts'

t.test('adopts the data of a stopped member unless the token or name conflicts with it', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const member = cluster.members[2]!
  const dataDirFlag = `--data-dir=${member.dataDir}`
  const client = createRawClient(t, cluster.first.clientUrl)
  const listMemberIds = async (): Promise<string[]> => (await client.list(true)).map(({ id }) => id).sort()
  const memberIds = await listMemberIds()
  t.match(await runJoin(dataDirFlag), { code: 2, errorCode: 'PortInUse' }, 'refuses while the member is running')
  await member.stop()

  const foreignToken = await createJoinToken(await startServer(t))
  t.match(await runJoin(dataDirFlag, foreignToken), {
    code: 2, errorCode: 'DataForeign', stderr: /Leave that etcd and its data as they are/
  })
  t.match(await runJoin(dataDirFlag, '--name=m9'), { code: 2, errorCode: 'IdentityMismatch', stderr: /m3 .*http/ })

  const joiner = startJoiner(t, dataDirFlag)
  t.has(await joiner.waitForEvent('voter'), { node: 'm3', members: 3 })
  t.has(joiner.events('adopted'), [{ node: 'm3' }])
  t.same(await listMemberIds(), memberIds)

  await joiner.stop()
  const renamed = startJoiner(t, dataDirFlag, '--name=m9')
  t.has(await renamed.waitForEvent('voter'), { node: 'm3' }, 'an outdated option does not prevent a restart')
  t.has(renamed.events('warning'), [{ code: 'OptionIgnored' }])
})

t.test('--move-aside replaces the data of a different cluster, and never matches the new member', async t => {
  const { first } = await startCluster(t)
  await first.stop()
  const token = await createJoinToken(await startServer(t))
  const dataDirFlag = `--data-dir=${first.dataDir}`
  const { stderr } = await runJoin(dataDirFlag, token)
  const oldId = capture(/\(ID (\w+)\)/, stderr)
  const args = [dataDirFlag, `--move-aside=${oldId}`, token]
  const joiner = startJoiner(t, '--name=m9', ...args)
  t.has(await joiner.waitForEvent('voter'), { node: 'm9', members: 2 })
  await joiner.stop('SIGKILL')

  await rm(join(first.dataDir, 'member.json'))
  const restarted = startJoiner(t, ...args)
  t.has(await restarted.waitForEvent('voter'), { node: 'm9', members: 2 })
  t.same(restarted.events('data-moved-aside'), [])
})

t.test('a member whose peers were restored from a backup runs, and reports that it has no leader', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const [first, second, third] = cluster.members as [TestMember, TestMember, TestMember]
  await Promise.all(cluster.members.map(async member => member.stop()))
  const initialCluster = [first.initialClusterEntry, second.initialClusterEntry]
  const extraArgs = ['--initial-cluster-token=restored']
  const restored = await Promise.all([first, second].map(async ({ name, peerUrl }) =>
    startMember(t, { name, peerUrl, initialCluster, extraArgs })))
  await Promise.all(restored.map(async member => member.ready()))

  const dataDirFlag = `--data-dir=${third.dataDir}`
  const joiner = startJoiner(t, dataDirFlag)
  t.ok(await joiner.waitForEvent('waiting', { reason: 'NoLeader' }))
  t.same(joiner.events('error'), [])
})

t.test('a fence notice stops child processes whose cluster has not yet served for a minute', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const secondDir = await temporaryDirectory(t)
  const thirdDir = new MemberDir(await temporaryDirectory(t))
  await startVoter(t, `--data-dir=${secondDir}`, '--name=m2', token)
  const third = await startVoter(t, `--data-dir=${thirdDir.path}`, '--name=m3', token)
  const { clusterId = '' } = await readMemberFile(thirdDir) ?? {}
  const tls = { ca: locateMemberCas(thirdDir).etcd.cert, ...thirdDir.leafFiles() }
  const successor = await startMember(t, { name: 'restored', tls })
  await successor.ready()
  const { clusterId: supersededBy = '' } = await readDataIds(new MemberDir(successor.dataDir)) ?? {}
  const statement = { clusterId, supersededBy, peerUrl: successor.peerUrl }
  const caKey = await readFile(thirdDir.join('pki', 'ca.key'), 'utf8')
  const notice = signNotice({ ...statement, issuedAt: new Date().toISOString() }, caKey)

  const replica = await startServer(t, { flags: [`--member-dir=${thirdDir.path}`] })
  // The first node must know the replica's port.
  await lockkeeper('member', 'sync', `--data-dir=${join(server.dataDir, 'member')}`)
  t.equal(await deliverFenceNotice(`https://127.0.0.1:${replica.port}`, notice), 'fenced')
  t.equal(await third.exited, 1)
  t.match(third.events('error'),
    [{ code: 'ClusterSuperseded', message: /m3 is fenced.*--move-aside \w+ --token-file -/ }])
  t.match(await runJoin(`--data-dir=${thirdDir.path}`), { code: 1, errorCode: 'ClusterSuperseded' })
  t.equal(await server.exited, 1, 'the first server fetches the notice once it misses a voter')
  t.match(server.output(), 'is fenced')
})

t.test('a join with the token of a re-created cluster does not restart a member of the former one', async t => {
  const env = { LOCKKEEPER_DATA_DIR: await temporaryDirectory(t) }
  const runJoiner = (...args: string[]): Joiner => asJoiner(startCommand(t, ['join', '--json', ...args], env))
  const serve = async ({ clientUrl }: TestMember) => startServer(t, { flags: [`--etcd-endpoints=${clientUrl}`] })
  const options = { name: 'm1', peerUrl: await freeUrl() }
  const former = await startMember(t, options)
  const formerToken = await createJoinToken(await serve(former))
  const joiner = runJoiner(formerToken)
  const { clusterId } = await joiner.waitForEvent('voter')
  await joiner.stop()
  await former.stop()

  const server = await serve(await startMember(t, options))
  const token = await createJoinToken(server)
  // The verdict is then the same for a member that is listed and for one that is not.
  await lockkeeper('pause', '--yes', `--data-dir=${server.dataDir}`)
  const { code, message } = await runJoiner(token).waitForEvent('error')
  t.equal(code, 'DataForeign')

  await lockkeeper('resume', `--data-dir=${server.dataDir}`)
  const remedy = capture(/`lockkeeper join (.*?) --token-file -`/, message).split(' ')
  t.has(await runJoiner(...remedy, token).waitForEvent('voter'), { clusterId, members: 2 })
})
