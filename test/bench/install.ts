/** Times the installer on systemd hosts, one host at a time. Requires root, and is skipped without it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { bootMachines, copyBinaries } from '../support/machines.ts'
import type { Machine } from '../support/machines.ts'
import { toSecondsRange, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

const MEMBERS = ['first, with --init', 'second', 'third']
/** etcd adds a member only after its voters have been connected for 5 s. A lone joiner does not wait for that. */
const SETTLE_MS = 6_000

export const install: Benchmark = {
  title: 'Time until a lone `lockkeeper install member` exits, with etcd already on the host',
  columns: { member: 'Member', seconds: 'Time (s)' },
  async run ({ runs, programs }) {
    const hasExecutable = programs.some(({ executable }) => executable !== undefined)
    if (process.getuid?.() !== 0 || !hasExecutable) {
      console.error('bench: skipping install, which requires root and the executable')
      return []
    }
    const timesByRun: number[][] = []
    for (let run = 0; run < runs; run++) timesByRun.push(await timeInstalls())
    return MEMBERS.map((member, index) =>
      ({ member, seconds: toSecondsRange(timesByRun.map(timesMs => timesMs[index]!)) }))
  }
}

/** Installs a cluster, and returns each member's time in milliseconds. */
async function timeInstalls (): Promise<number[]> {
  return withTeardown(async scope => {
    const [first, ...joiners] = await bootMachines(scope, MEMBERS.length) as [Machine, ...Machine[]]
    for (const machine of [first, ...joiners]) await copyBinaries(machine)
    const timesMs = [await timeInstall(first, '--init')]
    const token = (await first.mustRun('lockkeeper token create 2> /dev/null')).trim()
    for (const joiner of joiners) {
      await sleep(SETTLE_MS)
      timesMs.push(await timeInstall(joiner, token))
    }
    return timesMs
  })
}

async function timeInstall (machine: Machine, argument: string): Promise<number> {
  const startMs = performance.now()
  await machine.mustRun(`./lockkeeper install member ${argument}`)
  return performance.now() - startMs
}
