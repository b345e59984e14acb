/** Measures how much longer an existing member takes to start with Lockkeeper than with etcd alone. */
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isListening } from '../../src/member/etcd/urls.ts'
import { readMemberFile } from '../../src/member/state/member-file.ts'
import { startEtcdFromEnvFile } from '../support/etcd.ts'
import { createJoinToken, runJoin, startServer, startVoter, temporaryDirectory } from '../support/server.ts'
import { median, toSeconds, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

const POLL_INTERVAL_MS = 5

export const restart: Benchmark<{ peers: string, plainSeconds: number, totalSeconds: number, addedSeconds: number }> = {
  title: 'Starting an existing member of three, until etcd listens for peers',
  columns: { peers: 'Peers', plainSeconds: 'etcd (s)', totalSeconds: 'With Lockkeeper (s)', addedSeconds: 'Added (s)' },
  run: async ({ runs }) => withTeardown(async scope => {
    const server = await startServer(scope)
    const token = await createJoinToken(server)
    const peerDir = await temporaryDirectory(scope)
    const dataDir = await temporaryDirectory(scope)
    await startVoter(scope, token, '--name=peer', `--data-dir=${peerDir}`)
    const measured = await startVoter(scope, token, '--name=measured', `--data-dir=${dataDir}`)
    await measured.stop()
    const { peerUrl } = (await readMemberFile(dataDir))!
    const envFile = join(dataDir, 'start.env')

    /** Runs the commands of deploy/systemd/etcd.service, or only etcd. */
    async function timeStart (withLockkeeper: boolean): Promise<number> {
      const startMs = performance.now()
      if (withLockkeeper) {
        const { code, stderr } = await runJoin(`--data-dir=${dataDir}`, `--etcd-env-file=${envFile}`)
        if (code !== 0) throw new Error(stderr)
      }
      const etcd = await startEtcdFromEnvFile(scope, envFile)
      while (!await isListening(peerUrl)) {
        if (etcd.exitCode !== null) throw new Error(`etcd exited with code ${etcd.exitCode} before it listened`)
        await sleep(POLL_INTERVAL_MS)
      }
      const elapsedMs = performance.now() - startMs
      etcd.kill('SIGKILL')
      await once(etcd, 'exit')
      return elapsedMs
    }
    async function measure (peers: string) {
      const total: number[] = []
      const plain: number[] = []
      for (let run = 0; run < runs; run++) {
        total.push(await timeStart(true))
        plain.push(await timeStart(false))
      }
      const addedSeconds = toSeconds(median(total) - median(plain))
      return { peers, plainSeconds: toSeconds(median(plain)), totalSeconds: toSeconds(median(total)), addedSeconds }
    }

    const up = await measure('up')
    // Like a host that is off, a suspended process lets every request time out.
    const etcdPids = await Promise.all([join(server.dataDir, 'member'), peerDir].map(readEtcdPid))
    const pids = [server.pid, ...etcdPids]
    for (const pid of pids) process.kill(pid, 'SIGSTOP')
    try {
      return [up, await measure('down')]
    } finally {
      for (const pid of pids) process.kill(pid, 'SIGCONT')
    }
  })
}

async function readEtcdPid (dataDir: string): Promise<number> {
  return Number.parseInt(await readFile(join(dataDir, 'etcd.pid'), 'utf8'))
}
