import { readdir, readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { startEtcdFromEnvFile } from '../support/etcd.ts'
import {
  createJoinToken, createViewerToken, listMembers, lockkeeper, readFirstPeerUrl, runJoin, startJoiner,
  startServer, startVoter, temporaryDirectory, waitForHealthyVoters
} from '../support/server.ts'
import type { Joiner } from '../support/server.ts'

/** Returns the --initial-cluster-state flags on the command line of a joiner's running etcd. */
async function readClusterStateFlags (joiner: Joiner): Promise<string[]> {
  const args = (await readFile(`/proc/${joiner.events('started').at(-1)?.pid}/cmdline`, 'utf8')).split('\0')
  return args.filter(arg => arg.startsWith('--initial-cluster-state'))
}

t.test('README quick start: a second voter joins, restarts with the same member ID, and leaves', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const viewerToken = await createViewerToken(server)
  const dataDir = await temporaryDirectory(t)
  const dataDirFlag = `--data-dir=${dataDir}`
  const waitForVoterIds = async (): Promise<string[]> =>
    (await waitForHealthyVoters(server, viewerToken, 2)).map(({ id }) => id)

  const joiner = startJoiner(t, dataDirFlag, '--name=m2', token)
  t.has(await joiner.waitForEvent('voter'), { node: 'm2', members: 2, isRestart: false })
  t.notOk((await readFile(`/proc/${joiner.pid}/cmdline`, 'utf8')).includes(token), 'ps does not show the token')
  t.same(await readClusterStateFlags(joiner), ['--initial-cluster-state=existing'])
  const voterIds = await waitForVoterIds()

  const { peerUrl } = await joiner.waitForEvent('requesting')
  await server.waitForLog({ peerUrl, step: 'promoted' })
  const trace = server.logs({ peerUrl }).map(record => String(record['step'] ?? record['method'])).join(' ')
  t.match(trace, /POST.*admitted.*started.*promoted/, 'filtering the log by peer URL shows the entire join')

  t.match(await lockkeeper('member', 'sync', dataDirFlag), { code: 0 }, 'the member can fetch the cluster settings')
  t.equal(await joiner.stop(), 0)
  t.has(joiner.events('stopping'), [{ voters: 2 }])

  const restarted = startJoiner(t, dataDirFlag)
  t.has(await restarted.waitForEvent('voter'), { node: 'm2', isRestart: true })
  t.same(await waitForVoterIds(), voterIds)
  t.same(await readClusterStateFlags(restarted), ['--initial-cluster-state=existing'], 'also when it has data')

  const listKeys = async (): Promise<string[]> =>
    (await readdir(dataDir, { recursive: true })).filter(name => name.endsWith('.key'))
  t.ok((await listKeys()).includes('pki/ca.key'))
  t.match(await lockkeeper('leave', dataDirFlag), { code: 0, stdout: /^m2 left.*keeps its access/s })
  t.same(await listKeys(), [], 'the host erases its keys, because the other node has the CA keys')
  t.equal(await restarted.exited, 0, 'the joiner exits when its member leaves')
  t.match(await lockkeeper('doctor', dataDirFlag), { code: 1, stdout: '[MemberRemoved]' })
  t.match(await lockkeeper('status', dataDirFlag), { code: 1, stderr: 'm2 left its cluster' })
  t.same((await listMembers(server, viewerToken)).map(({ name }) => name), ['lockkeeper'])
  t.match(await runJoin(dataDirFlag), { code: 2, errorCode: 'MemberRemoved', stderr: '--move-aside' })
})

t.test('an etcd started from the file that --etcd-env-file writes becomes a voter', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const envFile = join(dataDir, 'etcd.env')
  const args = [`--data-dir=${dataDir}`, '--name=m2', `--etcd-env-file=${envFile}`, await createJoinToken(server)]
  t.match(await runJoin(...args), { code: 0 })
  t.same((await readFile(envFile, 'utf8')).match(/^ETCD_INITIAL_CLUSTER_STATE=.*/gm),
    ['ETCD_INITIAL_CLUSTER_STATE=existing'])

  await startEtcdFromEnvFile(t, envFile)
  const voters = await waitForHealthyVoters(server, await createViewerToken(server), 2)
  t.same(voters.map(({ name }) => name).sort(), ['lockkeeper', 'm2'])
})

t.test('a node that lost its disk refuses to bootstrap when a former peer contacts it', async t => {
  const server = await startServer(t)
  await startVoter(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', await createJoinToken(server))
  const peerUrl = await readFirstPeerUrl(server)
  await server.stop('SIGKILL')
  await rm(server.dataDir, { recursive: true, force: true, maxRetries: 10, retryDelay: 200 })

  // A real host would reuse the standard peer port. The test's port is random, so it must be given again.
  const flags = [`--data-dir=${server.dataDir}`, '--listen=127.0.0.1:0', `--peer-url=${peerUrl}`]
  const result = await lockkeeper('run', '--dev', ...flags)
  t.match(result, { code: 3, stderr: `--name lockkeeper --peer-url ${peerUrl} --token-file -` })
})
