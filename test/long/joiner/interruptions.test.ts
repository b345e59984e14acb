/** Tests joins and bootstraps in which the joiner, its etcd or the server is killed or frozen. */
import { existsSync, readFileSync } from 'node:fs'
import { rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import t from 'tap'
import { freeUrl } from '../../support/free-url.ts'
import {
  createJoinToken, createViewerToken, lockkeeper, startCommand, startJoiner, startServer, startVoter,
  temporaryDirectory, waitForHealthyVoters
} from '../../support/server.ts'
import { until } from '../../support/until.ts'
import { startTwoVoterCluster } from './helpers.ts'

function readEtcdPid (dataDir: string): number {
  return Number(readFileSync(join(dataDir, 'etcd.pid'), 'utf8').split(' ')[0])
}

/** Waits for etcd to exit, which happens shortly after its joiner is killed. */
async function waitForEtcdExit (dataDir: string): Promise<void> {
  if (!existsSync(join(dataDir, 'etcd.pid'))) return
  const pid = readEtcdPid(dataDir)
  const isZombie = (): boolean => readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') Z ')
  await until('etcd exits', () => !existsSync(`/proc/${pid}`) || isZombie())
}

t.test('a joiner killed in any phase has exactly one membership after a restart, even if its data is lost', async t => {
  const { server, token, viewerToken } = await startTwoVoterCluster(t)
  for (const phase of ['requesting', 'admitted', 'started', 'voter'] as const) {
    for (const wipeData of [false, true]) {
      const dataDir = await temporaryDirectory(t)
      const args = [`--data-dir=${dataDir}`, '--name=m3', token]
      const joiner = startJoiner(t, ...args)
      await joiner.waitForEvent(phase)
      await joiner.stop('SIGKILL')
      if (wipeData) {
        await waitForEtcdExit(dataDir)
        await rm(join(dataDir, 'etcd'), { recursive: true, force: true })
      }

      const restarted = await startVoter(t, ...args)
      const names = (await waitForHealthyVoters(server, viewerToken, 3)).map(({ name }) => name).sort()
      t.same(names, ['lockkeeper', 'm2', 'm3'], `killed after "${phase}"${wipeData ? ', data wiped' : ''}`)
      t.equal((await lockkeeper('leave', `--data-dir=${dataDir}`)).code, 0)
      t.equal(await restarted.exited, 0, 'the joiner exits cleanly', { output: restarted.output().slice(-1_000) })
    }
  }
})

t.test('a joiner interrupted before the join completes rolls back its membership', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const viewerToken = await createViewerToken(server)
  for (const phase of ['requesting', 'admitted', 'started'] as const) {
    const joiner = startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token)
    await joiner.waitForEvent(phase)
    await joiner.stop('SIGINT')
    const [remaining] = await waitForHealthyVoters(server, viewerToken, 1)
    t.equal(remaining?.name, 'lockkeeper', `interrupted after "${phase}"`)
  }

  const joiner = startJoiner(t, `--data-dir=${await temporaryDirectory(t)}`, '--name=m2', token)
  await joiner.waitForEvent('started')
  joiner.signal('SIGSTOP')
  await waitForHealthyVoters(server, viewerToken, 2)
  joiner.signal('SIGINT')
  joiner.signal('SIGCONT')
  await joiner.exited
  const [remaining] = await waitForHealthyVoters(server, viewerToken, 1)
  t.equal(remaining?.name, 'lockkeeper', 'interrupted after a promotion that the joiner had not yet observed')
})

t.test('a joiner does not rejoin if its member left while the joiner was frozen', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const viewerToken = await createViewerToken(server)
  const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
  const joiner = await startVoter(t, dataDirFlag, '--name=m2', token)
  joiner.signal('SIGSTOP')
  t.equal((await lockkeeper('leave', dataDirFlag)).code, 0)
  joiner.signal('SIGCONT')
  t.equal(await joiner.exited, 0)
  await waitForHealthyVoters(server, viewerToken, 1)
})

t.test('a joiner exits with etcd\'s exit code when etcd is killed, and can be restarted', async t => {
  const server = await startServer(t)
  const dataDir = await temporaryDirectory(t)
  const joiner = await startVoter(t, `--data-dir=${dataDir}`, '--name=m2', await createJoinToken(server))
  process.kill(readEtcdPid(dataDir), 'SIGKILL')
  t.equal(await joiner.exited, 137)
  t.has(joiner.events('error'), [{ code: 'EtcdExited' }])
  await startVoter(t, `--data-dir=${dataDir}`)
})

t.test('six concurrent joiners become voters despite a server crash', async t => {
  const server = await startServer(t)
  const token = await createJoinToken(server)
  const nodes = await Promise.all(['a', 'b', 'c', 'd', 'e', 'f'].map(async name => {
    const dataDirFlag = `--data-dir=${await temporaryDirectory(t)}`
    return { dataDirFlag, joiner: startJoiner(t, dataDirFlag, `--name=${name}`, token) }
  }))
  await Promise.race(nodes.map(async ({ joiner }) => joiner.waitForEvent('voter')))
  await server.stop('SIGKILL')
  const restarted = await startServer(t, { dataDir: server.dataDir, port: server.port })
  await Promise.all(nodes.map(async ({ joiner }) => joiner.waitForEvent('voter')))
  await waitForHealthyVoters(restarted, await createViewerToken(restarted), 7)

  await restarted.stop()
  const { joiner, dataDirFlag } = nodes[0]!
  t.equal(await joiner.stop(), 0)
  await t.resolves(startVoter(t, dataDirFlag), 'a voter restarts while the server is down')
})

t.test('--dev exits cleanly on SIGTERM during a stalled bootstrap, and bootstraps on the next start', async t => {
  const dataDir = await temporaryDirectory(t)
  const hangingEtcd = join(dataDir, 'hanging-etcd')
  const script = '#!/bin/sh\ncase "$*" in *--version*) echo "etcd Version: 3.5.16" ;; *) exec sleep 600 ;; esac\n'
  await writeFile(hangingEtcd, script, { mode: 0o755 })
  const args = ['run', '--dev', '--listen=127.0.0.1:0', `--data-dir=${dataDir}`]
  const server = startCommand(t, args, { LOCKKEEPER_ETCD_BINARY: hangingEtcd })
  await until('etcd has been spawned', () => existsSync(join(dataDir, 'member', 'etcd.pid')))
  t.equal(await server.stop(), 0)
  await t.resolves(startServer(t, { dataDir, flags: [`--peer-url=${await freeUrl('https')}`] }))
})
