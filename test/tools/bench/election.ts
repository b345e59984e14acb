/** Compares an election with a designated first host, on systemd hosts. Requires root, and is skipped without it. */
import { join } from 'node:path'
import { bootMachines, copyBinaries } from '../../support/machines.ts'
import { createUserData, publishAddresses } from '../../support/user-data.ts'
import { interleave, median, round, toSecondsRange, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'

const JOIN = '--token-file=token'
const ELECT = `--pki-dir=pki ${JOIN} --bootstrap-expect=3`
/** The options of each host. In the first method, the joiners are installed and waiting when the server starts. */
const METHODS = [
  { name: '--init, and two joiners with a pre-shared token', options: ['--init --pki-dir=pki', JOIN, JOIN] },
  { name: '--bootstrap-expect 3', options: [ELECT, ELECT, ELECT] }
]

export const election: Benchmark = {
  title: 'Time from three empty hosts, whose commands start at once, to three voters',
  columns: { method: 'Method', seconds: 'Time (s)', ratio: 'Against --init' },
  async run ({ runs, programs }) {
    if (process.getuid?.() !== 0 || !programs.some(({ executable }) => executable !== undefined)) {
      console.error('bench: skipping election, which requires root and the executable')
      return []
    }
    const results = await interleave(runs, METHODS, async ({ options }) => timeGrowth(options))
    const baselineMs = median(results[0]![1])
    return results.map(([{ name }, timesMs]) =>
      ({ method: name, seconds: toSecondsRange(timesMs), ratio: round(median(timesMs) / baselineMs, 2) }))
  }
}

/** Returns the milliseconds until every install has confirmed that its member is a voter, and has exited. */
async function timeGrowth (options: readonly string[]): Promise<number> {
  return withTeardown(async scope => {
    const machines = await bootMachines(scope, options.length)
    const { directory } = await createUserData(scope, '')
    for (const machine of machines) {
      await copyBinaries(machine)
      await publishAddresses(machine, machines)
      for (const name of ['pki.b64', 'token']) await machine.copy(join(directory, name), `/root/${name}`)
      await machine.mustRun('base64 --decode pki.b64 | tar --extract --gzip')
    }
    const startMs = performance.now()
    await Promise.all(machines.map(async (machine, index) => {
      await machine.mustRun(`./lockkeeper install member ${options[index]}`)
    }))
    return performance.now() - startMs
  })
}
