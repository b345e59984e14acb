/** Measures what Lockkeeper costs in a healthy three-voter cluster with TLS, while no joiner is waiting. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Teardown } from '../../support/etcd.ts'
import { createJoinToken, startServer, startVoter, temporaryDirectory } from '../../support/server.ts'
import { measureUsage, toRange, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark, ProcessUsage, Range } from './benchmark.ts'

/** V8 releases the memory of startup and the joins only when its memory reducer runs, within 100 s. */
const SETTLE_MS = 110_000
/** The duration of one run. It is a multiple of the server's poll interval. */
const INTERVAL_MS = 20_000

type IdleRow = Record<'program' | 'process', string> & Record<keyof ProcessUsage, Range>

export const idle: Benchmark<IdleRow> = {
  title: 'Idle cost, excluding etcd',
  columns: {
    program: 'Program', process: 'Process', cpuPercent: 'CPU (%)', rssMb: 'RSS (MB)', anonymousMb: 'Anonymous (MB)'
  },
  run: async ({ runs, programs }) => withTeardown(async scope => {
    // Idle clusters hardly affect each other, so they settle at the same time.
    const processes: Array<{ program: string, process: string, pid: number }> = []
    for (const program of programs) {
      const pids = await withProgram(program, async () => startNodes(scope))
      processes.push(...Object.entries(pids).map(([process, pid]) => ({ program: program.name, process, pid })))
    }
    await sleep(SETTLE_MS)
    return Promise.all(processes.map(async ({ pid, ...names }) => ({ ...names, ...await measureIdle(pid, runs) })))
  })
}

/** Starts a cluster of three, and returns the PIDs of its server and of one joiner. */
async function startNodes (scope: Teardown): Promise<Record<string, number>> {
  const server = await startServer(scope)
  const token = await createJoinToken(server)
  const [joiner] = await Promise.all(['node-1', 'node-2'].map(async node =>
    startVoter(scope, token, `--name=${node}`, `--data-dir=${await temporaryDirectory(scope)}`)))
  return { 'lockkeeper run': server.pid, 'lockkeeper join': joiner!.pid }
}

async function measureIdle (pid: number, runs: number): Promise<Record<keyof ProcessUsage, Range>> {
  const usages: ProcessUsage[] = []
  for (let run = 0; run < runs; run++) {
    const readUsage = await measureUsage(pid)
    await sleep(INTERVAL_MS)
    usages.push(await readUsage())
  }
  return {
    cpuPercent: toRange(usages.map(usage => usage.cpuPercent), 2),
    rssMb: toRange(usages.map(usage => usage.rssMb)),
    anonymousMb: toRange(usages.map(usage => usage.anonymousMb))
  }
}
