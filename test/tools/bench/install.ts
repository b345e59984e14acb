/** Times the installer on systemd hosts, one host at a time. Requires root, and is skipped without it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { bootMachines, copyBinaries } from '../../support/machines.ts'
import type { Machine } from '../../support/machines.ts'
import { toSecondsRange, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

const HOST_COUNT = 3
const COMMANDS = [
  'install member --init', 'install member, on the second host', 'install member, on the third host',
  'leave, on the third host'
]
/** etcd changes its members only after its voters have been connected for 5 s. A lone command is past that. */
const SETTLE_MS = 6_000

export const install: Benchmark = {
  title: 'Time until a lone `lockkeeper install member` or `leave` exits, with etcd already on the host',
  columns: { command: 'Command', seconds: 'Time (s)' },
  async run ({ runs, programs }) {
    const hasExecutable = programs.some(({ executable }) => executable !== undefined)
    if (process.getuid?.() !== 0 || !hasExecutable) {
      console.error('bench: skipping install, which requires root and the executable')
      return []
    }
    const timesByRun: number[][] = []
    for (let run = 0; run < runs; run++) timesByRun.push(await timeInstalls())
    return COMMANDS.map((command, index) =>
      ({ command, seconds: toSecondsRange(timesByRun.map(timesMs => timesMs[index]!)) }))
  }
}

/** Installs a cluster, and has its last member leave. Returns the milliseconds for each of {@link COMMANDS}. */
async function timeInstalls (): Promise<number[]> {
  return withTeardown(async scope => {
    const [first, ...joiners] = await bootMachines(scope, HOST_COUNT) as [Machine, ...Machine[]]
    for (const machine of [first, ...joiners]) await copyBinaries(machine)
    const timesMs = [await timeCommand(first, 'install member --init')]
    const token = (await first.mustRun('lockkeeper token create 2> /dev/null')).trim()
    for (const joiner of joiners) {
      await sleep(SETTLE_MS)
      timesMs.push(await timeCommand(joiner, `install member ${token}`))
    }
    await sleep(SETTLE_MS)
    timesMs.push(await timeCommand(joiners.at(-1)!, 'leave'))
    return timesMs
  })
}

async function timeCommand (machine: Machine, args: string): Promise<number> {
  const startMs = performance.now()
  await machine.mustRun(`./lockkeeper ${args}`)
  return performance.now() - startMs
}
