/** Measures what Lockkeeper costs in a healthy three-voter cluster with TLS, while no joiner is waiting. */
import { setTimeout as sleep } from 'node:timers/promises'
import { createJoinToken, startServer, startVoter, temporaryDirectory } from '../support/server.ts'
import { measureUsage, withTeardown } from './benchmark.ts'
import type { Benchmark, ProcessUsage } from './benchmark.ts'

/** V8 releases the memory of startup and the joins only when its memory reducer runs, within 100 s. */
const SETTLE_MS = 110_000
const DURATION_MS = 45_000

export const idle: Benchmark<Record<'process', string> & Record<keyof ProcessUsage, number>> = {
  title: 'Idle cost, excluding etcd',
  columns: { process: 'Process', cpuPercent: 'CPU (%)', rssMb: 'RSS (MB)', anonymousMb: 'Anonymous (MB)' },
  run: async () => withTeardown(async scope => {
    const server = await startServer(scope)
    const token = await createJoinToken(server)
    const [joiner] = await Promise.all(['node-1', 'node-2'].map(async node =>
      startVoter(scope, token, `--name=${node}`, `--data-dir=${await temporaryDirectory(scope)}`)))
    await sleep(SETTLE_MS)
    const processes = { 'lockkeeper run': server, 'lockkeeper join': joiner! }
    return Promise.all(Object.entries(processes).map(async ([name, { pid }]) => {
      const readUsage = await measureUsage(pid)
      await sleep(DURATION_MS)
      return { process: name, ...await readUsage() }
    }))
  })
}
