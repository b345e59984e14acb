/** Tests the recovery of a voter whose data is corrupt, outdated or lost. */
import { once } from 'node:events'
import { cp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { fallbackPeerPort } from '../../../src/member/etcd/urls.ts'
import { serverMemberDir } from '../../../src/member/state/discovery.ts'
import { zeroRootPage } from '../../support/bbolt.ts'
import { capture } from '../../support/capture.ts'
import { startEtcdFromEnvFile } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { RunNode } from '../../support/run-node.ts'
import {
  createJoinToken, createViewerToken, lockkeeper, readFirstPeerUrl, runJoin, startJoiner, startServer, startVoter,
  temporaryDirectory, waitForHealthyVoters
} from '../../support/server.ts'
import type { TestServer } from '../../support/server.ts'
import { killAndWait, startTwoVoterCluster } from './helpers.ts'

/** Flips a bit near the start of the member's WAL. */
async function corruptWal (dataDir: string): Promise<void> {
  const walDir = join(dataDir, 'etcd', 'member', 'wal')
  const [segment = ''] = (await readdir(walDir)).filter(name => name.endsWith('.wal'))
  const bytes = await readFile(join(walDir, segment))
  bytes[200] = (bytes[200] ?? 0) ^ 1
  await writeFile(join(walDir, segment), bytes)
}

/** Adds voters m2 and m3 with the CA keys. Returns the data directory for a standby server on m2's host. */
async function addVotersWithCaKeys (t: Teardown, server: TestServer): Promise<string> {
  const token = await createJoinToken(server, '--with-ca-keys')
  const hostDirs = { m2: await temporaryDirectory(t), m3: await temporaryDirectory(t) }
  for (const [name, hostDir] of Object.entries(hostDirs)) {
    await startVoter(t, `--data-dir=${join(hostDir, 'members', name)}`, `--name=${name}`, token)
  }
  return hostDirs.m2
}

t.test('a voter with a corrupt WAL rejoins with the suggested --move-aside flag, which is idempotent', async t => {
  const { server, token, viewerToken } = await startTwoVoterCluster(t)
  const waitForVoterIds = async (): Promise<string[]> =>
    (await waitForHealthyVoters(server, viewerToken, 3)).map(({ id }) => id).sort()
  const dataDir = await temporaryDirectory(t)
  const args = [`--data-dir=${dataDir}`, '--name=m3', token]
  const original = await startVoter(t, ...args)
  await original.stop()
  await corruptWal(dataDir)

  const { code, stderr } = await runJoin(...args)
  t.not(code, 0)
  const oldId = capture(/--move-aside (\w+)/, stderr)
  const replacement = await startVoter(t, ...args, `--move-aside=${oldId}`)
  const voterIds = await waitForVoterIds()

  await replacement.stop()
  await startVoter(t, ...args, `--move-aside=${oldId}`)
  t.same(await waitForVoterIds(), voterIds)
})

t.test('a corrupt database is reported once etcd has rejected it, and the suggested recovery works', async t => {
  const { server, token, viewerToken } = await startTwoVoterCluster(t)
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const childArgs = [`--data-dir=${dataDir}`, '--name=m3', token]
  const serviceArgs = [...childArgs, `--etcd-env-file=${envFile}`]
  t.match(await runJoin(...serviceArgs), { code: 0 })
  const etcd = await startEtcdFromEnvFile(t, envFile)
  const oldId = (await waitForHealthyVoters(server, viewerToken, 3)).find(({ name }) => name === 'm3')?.id ?? ''
  await killAndWait(etcd)
  const database = join(dataDir, 'etcd', 'member', 'snap', 'db')
  await zeroRootPage(database)

  const describing = (option: string): RegExp => new RegExp(`${database}: page \\d+ .*invalid header.*${option} `)
  t.match(await runJoin(...childArgs),
    { code: 1, errorCode: 'DataCorrupt', stderr: describing(`--move-aside ${oldId}`) })
  t.match(await runJoin(...serviceArgs), { code: 0 })
  await once(await startEtcdFromEnvFile(t, envFile), 'exit')
  t.match(await lockkeeper('member', 'recover', `--data-dir=${dataDir}`, `--etcd-env-file=${envFile}`),
    { code: 1, stderr: describing(`--move-aside ${oldId}`) })

  t.match(await runJoin(...serviceArgs, `--move-aside=${oldId}`), { code: 0 })
  await startEtcdFromEnvFile(t, envFile)
  t.notOk((await waitForHealthyVoters(server, viewerToken, 3)).some(({ id }) => id === oldId))
})

t.test('a node does not modify a corrupt database, and the suggested recovery works', async t => {
  const server = await startServer(t)
  const { dataDir } = server
  const standbyDir = await addVotersWithCaKeys(t, server)
  await server.stop()
  const database = join(dataDir, 'member', 'etcd', 'member', 'snap', 'db')
  await zeroRootPage(database)

  const before = await readFile(database)
  const result = await lockkeeper('run', `--data-dir=${dataDir}`, '--listen=127.0.0.1:0')
  t.match(result, { code: 1, stderr: `${database}: page` })
  t.ok(before.equals(await readFile(database)))

  const moveAside = capture(/ --move-aside (\w+)/, result.stderr)
  t.match(result.stderr, `lockkeeper run --data-dir ${dataDir} --move-aside ${moveAside} --token-file -`)
  const standby = await startServer(t, { command: 'serve', dataDir: standbyDir })
  const tokenFile = join(await temporaryDirectory(t), 'token')
  await writeFile(tokenFile, await createJoinToken(standby, '--node=lockkeeper'), { mode: 0o600 })
  const flags = [`--move-aside=${moveAside}`, `--token-file=${tokenFile}`]
  const restarted = await startServer(t, { command: 'run', dataDir, flags })
  await waitForHealthyVoters(restarted, await createViewerToken(restarted), 3)
})

t.test('a voter rejoins as a new member if etcd panics because its disk was reverted', async t => {
  const { server, token, viewerToken } = await startTwoVoterCluster(t)
  const dataDir = await temporaryDirectory(t)
  const etcdDir = join(dataDir, 'etcd')
  const backupDir = join(dataDir, 'backup')
  const args = [`--data-dir=${dataDir}`, '--name=m3', token]
  const original = await startVoter(t, ...args)
  await original.stop()
  await cp(etcdDir, backupDir, { recursive: true })

  const restarted = await startVoter(t, ...args)
  // Advance the Raft log past the backup.
  for (let writes = 0; writes < 5; writes++) await createJoinToken(server)
  const oldIds = (await waitForHealthyVoters(server, viewerToken, 3)).map(({ id }) => id)
  await restarted.stop()
  await rm(etcdDir, { recursive: true })
  await cp(backupDir, etcdDir, { recursive: true })

  const reverted = await startVoter(t, ...args)
  const voters = await waitForHealthyVoters(server, viewerToken, 3)
  t.match(reverted.events('retrying').find(({ code }) => code === 'RaftLogLost'), { message: 'tocommit' })
  t.same(voters.filter(({ id }) => !oldIds.includes(id)).map(({ name }) => name), ['m3'], 'only m3 has a new ID')
})

t.test('the bootstrap host rejoins through a standby server after losing its disk', async t => {
  const server = await startServer(t)
  const standbyDir = await addVotersWithCaKeys(t, server)
  const peerUrl = await readFirstPeerUrl(server)
  await server.stop()

  const standby = await startServer(t, { command: 'serve', dataDir: standbyDir })
  // A token bound to the node replaces the lost voter immediately, without waiting for --replace-after.
  const token = await createJoinToken(standby, '--node=lockkeeper')
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  const joiner = startJoiner(t, dataDirFlag, '--name=lockkeeper', `--peer-url=${peerUrl}`, token)
  t.has(await joiner.waitForEvent('voter'), { members: 3 })
  const voters = await waitForHealthyVoters(standby, await createViewerToken(standby), 3)
  t.same(voters.map(({ name }) => name).sort(), ['lockkeeper', 'm2', 'm3'])
})

t.test('a node that lost its disk refuses to bootstrap when a former peer dials its fallback port', async t => {
  const dataDir = await temporaryDirectory(t)
  const peerUrl = `https://127.0.0.1:${fallbackPeerPort(serverMemberDir(dataDir))}`
  const server = await startServer(t, { dataDir, flags: [`--peer-url=${peerUrl}`] })
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', await createJoinToken(server))
  await server.stop('SIGKILL')
  await rm(dataDir, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })

  const flags = [`--data-dir=${dataDir}`, '--listen=127.0.0.1:0', `--peer-url=${await freeUrl('https')}`]
  const result = await lockkeeper('init', ...flags)
  t.match(result, { code: 3, stderr: `--name lockkeeper --peer-url ${peerUrl} --token-file -` })
})

t.test('the only member keeps its database if its WAL is lost, and is restored from that', async t => {
  const [node] = await RunNode.startCluster(t, ['m1']) as [RunNode]
  const backup = await node.backUp()
  await node.write('after the backup')
  await node.stop()
  const dataDir = join(serverMemberDir(node.dataDir).findEtcdDir(), 'member')
  await rm(join(dataDir, 'wal'), { recursive: true })

  const { code, stdout, stderr } = await lockkeeper('run', ...node.flags)
  t.not(code, 0)
  t.match(stdout + stderr, 'restore --from-local-data')
  t.same(await readdir(dataDir), ['snap'])
  t.match(await node.restore('--assume-lost', '--dry-run', backup), { code: 0, stdout: 'own data is newer' })
  t.match(await node.restore('--assume-lost', '--from-local-data'), { code: 0 })
  await node.run()
  t.equal(await node.read(), 'after the backup')
})

t.test('a member without its WAL is not restored while the others may be serving', async t => {
  const nodes = await RunNode.startCluster(t, ['m1', 'm2', 'm3'])
  const [node] = nodes as [RunNode]
  const peerUrls = await Promise.all(nodes.map(async each => (await each.readMember()).peerUrl))
  for (const each of nodes) await each.stop()
  await rm(join(serverMemberDir(node.dataDir).findEtcdDir(), 'member', 'wal'), { recursive: true })

  t.match(await node.restore('--from-local-data'), { code: 3, stderr: '--assume-lost' })
  const { stdout, stderr } = await node.restore('--from-local-data', '--assume-lost', '--dry-run')
  t.match(stdout + stderr, 'Its WAL is missing')
  for (const url of peerUrls) t.match(stdout + stderr, new RegExp(`Fence cluster .*${url}`))
})
