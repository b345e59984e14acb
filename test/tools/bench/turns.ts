/** Times restarts under systemd, with turns and without. Requires root, and is skipped without it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { waitForFreeTurn, writeDuring } from '../../long/install/writes.ts'
import { copyPrograms, installCluster } from '../../long/power-loss/cluster.ts'
import type { Trio } from '../../long/power-loss/cluster.ts'
import type { Teardown } from '../../support/etcd.ts'
import { bootMachines } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { toSecondsRange, withTeardown } from './benchmark.ts'
import type { Benchmark, Row } from './benchmark.ts'

/** Lets a restarted member connect to its peers, and a client see the end of a gap. */
const SETTLE_MS = 2_000

export const turns: Benchmark = {
  title: '`systemctl restart etcd` on one of three hosts, and on all at once',
  columns: { method: 'Method', lone: 'One host (s)', all: 'All hosts (s)', gap: 'Longest gap between writes (s)' },
  async run ({ runs, programs }) {
    const hasExecutable = programs.some(({ executable }) => executable !== undefined)
    if (process.getuid?.() !== 0 || !hasExecutable) {
      console.error('bench: skipping turns, which requires root and the executable')
      return []
    }
    return withTeardown(async scope => {
      const [client, ...hosts] = await bootMachines(scope, 4) as [Machine, ...Trio]
      for (const host of hosts) await copyPrograms(host)
      await installCluster(hosts)
      const withTurns = await measure(scope, client, hosts, runs)
      for (const host of hosts) await host.mustRun('systemctl disable --now lockkeeper-turn')
      const without = await measure(scope, client, hosts, runs)
      return [{ method: 'With turns', ...withTurns }, { method: 'Without', ...without }]
    })
  }
}

async function measure (scope: Teardown, client: Machine, hosts: Trio, runs: number): Promise<Row> {
  async function timeRestart (selected: readonly Machine[]): Promise<number> {
    await waitForFreeTurn(hosts)
    const startMs = performance.now()
    await Promise.all(selected.map(async host => host.mustRun('systemctl reset-failed etcd; systemctl restart etcd')))
    const elapsedMs = performance.now() - startMs
    await sleep(SETTLE_MS)
    return elapsedMs
  }
  const loneMs: number[] = []
  const allMs: number[] = []
  const gapsMs: number[] = []
  for (let run = 0; run < runs; run++) {
    for (const host of hosts) loneMs.push(await timeRestart([host]))
    const { gapMs } = await writeDuring(scope, client, hosts, async () => { allMs.push(await timeRestart(hosts)) })
    gapsMs.push(gapMs)
  }
  return { lone: toSecondsRange(loneMs), all: toSecondsRange(allMs), gap: toSecondsRange(gapsMs) }
}
