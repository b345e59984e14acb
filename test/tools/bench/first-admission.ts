/** Shows how much of a joiner's time to be admitted comes from sharing the machine with the other joiners. */
import { startCluster } from '../../support/etcd.ts'
import { interleave, toSecondsRange, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'
import { joinCommand, timeJoins } from './joins.ts'

/** A lone joiner, as on a host of its own, and as many as the growth benchmark starts. */
const JOINER_COUNTS = [1, 6]

export const firstAdmission: Benchmark = {
  title: 'Time from the launch of `lockkeeper join` until the first member is added',
  columns: { program: 'Program', joiners: 'Joiners launched at once', seconds: 'Time (s)' },
  async run ({ runs, programs }) {
    const cases = programs.flatMap(program => JOINER_COUNTS.map(joiners => ({ program, joiners })))
    const measured = await interleave(runs, cases, async ({ program, joiners }) =>
      withProgram(program, async () => timeFirstAdmission(joiners)))
    return measured.map(([{ program, joiners }, timesMs]) =>
      ({ program: program.name, joiners, seconds: toSecondsRange(timesMs) }))
  }
}

async function timeFirstAdmission (joiners: number): Promise<number> {
  return withTeardown(async scope => {
    const { first } = await startCluster(scope)
    const { joins } = await timeJoins(scope, first, await joinCommand(scope, first), joiners)
    return joins[0]!.addedMs
  })
}
