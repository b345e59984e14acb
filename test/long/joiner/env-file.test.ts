/** Tests `lockkeeper join --etcd-env-file`, which prepares the member and lets a service manager start etcd. */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { readLocalMember } from '../../../src/member/storage/local-member.ts'
import { startCluster, startEtcdFromEnvFile } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { createRawClient } from '../../support/raw-client.ts'
import {
  createJoinToken, createViewerToken, lockkeeper, runJoin, startServer, temporaryDirectory, waitForHealthyVoters
} from '../../support/server.ts'
import type { JoinCommandResult } from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { killAndWait, startTwoVoterCluster } from './helpers.ts'

/** Runs the command that the service manager runs after etcd has exited by itself. */
async function recover (dataDir: string, envFile: string): ReturnType<typeof lockkeeper> {
  return lockkeeper('member', 'recover', `--data-dir=${dataDir}`, `--etcd-env-file=${envFile}`)
}

t.test('etcd becomes a voter on its first start and again after data loss', async t => {
  const { server, token, viewerToken } = await startTwoVoterCluster(t)
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const args = [`--data-dir=${dataDir}`, '--name=m3', `--etcd-env-file=${envFile}`, token]
  for (const scenario of ['first start', 'after data loss']) {
    t.match(await runJoin(...args), { code: 0 }, scenario)
    const etcd = await startEtcdFromEnvFile(t, envFile)
    await waitForHealthyVoters(server, viewerToken, 3)
    await killAndWait(etcd)
    await rm(join(dataDir, 'etcd'), { recursive: true })
  }
})

t.test('a learner rejoins after being evicted while its host was down', async t => {
  const server = await startServer(t, { flags: ['--start-timeout=3s'] })
  const viewerToken = await createViewerToken(server)
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const args = [`--data-dir=${dataDir}`, '--name=m2', `--etcd-env-file=${envFile}`, await createJoinToken(server)]
  t.match(await runJoin(...args), { code: 0 })
  const etcd = await startEtcdFromEnvFile(t, envFile)
  await until('etcd creates its WAL', () => existsSync(join(dataDir, 'etcd', 'member', 'wal')))
  await killAndWait(etcd)
  await waitForHealthyVoters(server, viewerToken, 1)

  // Depending on how far etcd got, the joiner discards the data at once, or after etcd has exited.
  await recover(dataDir, envFile)
  t.match(await runJoin(...args), { code: 0 })
  await startEtcdFromEnvFile(t, envFile)
  await waitForHealthyVoters(server, viewerToken, 2)
})

t.test('an evicted learner rejoins even if it had already replicated the cluster\'s data', async t => {
  const { first } = await startCluster(t)
  const flags = [`--etcd-endpoints=${first.clientUrl}`, '--start-timeout=3s']
  const server = await startServer(t, { flags })
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const etcdDir = join(dataDir, 'etcd')
  const args = [`--data-dir=${dataDir}`, '--name=m2', `--peer-url=${await freeUrl()}`, `--etcd-env-file=${envFile}`]
  t.match(await runJoin(...args, await createJoinToken(server)), { code: 0 })
  // Kill the server so that the learner is not promoted.
  await server.stop('SIGKILL')
  const etcd = await startEtcdFromEnvFile(t, envFile)
  await until('etcd persists the member list', async () => (await readLocalMember(etcdDir))?.otherPeerUrls.length === 1)
  await killAndWait(etcd)
  // Simulate a disk that filled up before etcd published its name.
  const database = join(etcdDir, 'member', 'snap', 'db')
  await writeFile(database, (await readFile(database, 'latin1')).replaceAll('"name":"m2"', '"xxxx":"m2"'), 'latin1')
  t.equal(await readLocalMember(etcdDir), undefined)

  const restarted = await startServer(t, { flags, dataDir: server.dataDir })
  const viewerToken = await createViewerToken(restarted)
  await waitForHealthyVoters(restarted, viewerToken, 1)
  t.match(await runJoin(...args), { code: 0 }, 'the member starts without asking whether it was removed')
  await once(await startEtcdFromEnvFile(t, envFile), 'exit')
  t.match(await recover(dataDir, envFile), { code: 0, stdout: 'evicted' })
  t.match(await runJoin(...args, await createJoinToken(restarted)), { code: 0 })
  await startEtcdFromEnvFile(t, envFile)
  await waitForHealthyVoters(restarted, viewerToken, 2)
})

t.test('a member removed while running rejoins if it was a learner, but not if it was a voter', async t => {
  const { first } = await startCluster(t)
  const client = createRawClient(t, first.clientUrl)
  const flags = [`--etcd-endpoints=${first.clientUrl}`]
  const server = await startServer(t, { flags })
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const args = [`--data-dir=${dataDir}`, '--name=m2', `--peer-url=${await freeUrl()}`, `--etcd-env-file=${envFile}`]
  const prepareMember = async (): Promise<JoinCommandResult> => runJoin(...args, await createJoinToken(server))
  async function removeMember (etcd: ChildProcess): Promise<void> {
    const exited = once(etcd, 'exit')
    const { id = '' } = (await client.list()).find(({ name }) => name === 'm2') ?? {}
    await until('etcd accepts the removal', async () => client.remove(id).then(() => true))
    t.same(await exited, [0, null], 'etcd exits with code 0, so systemd records no failure')
  }

  t.match(await prepareMember(), { code: 0 })
  // Kill the server so that the learner is not promoted.
  await server.stop('SIGKILL')
  const learner = await startEtcdFromEnvFile(t, envFile)
  await until('the learner starts', async () => (await client.list()).some(({ name }) => name === 'm2'))
  await removeMember(learner)
  t.match(await recover(dataDir, envFile), { code: 0, stdout: 'evicted' })

  const restarted = await startServer(t, { flags, dataDir: server.dataDir })
  t.match(await prepareMember(), { code: 0 })
  const voter = await startEtcdFromEnvFile(t, envFile)
  await waitForHealthyVoters(restarted, await createViewerToken(restarted), 2)
  await removeMember(voter)
  t.match(await recover(dataDir, envFile), { code: 2, stderr: /m2 .*--move-aside/ })
  t.ok(existsSync(join(dataDir, 'etcd', 'member', 'wal')), 'the data stays in place')
})
