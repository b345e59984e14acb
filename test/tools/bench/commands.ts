/** Times each command and each route on a small and a large cluster, beside etcd's own tool or call. */
import { interleave, toRange, withProgram, withTeardown } from './benchmark.ts'
import type { Benchmark, Range } from './benchmark.ts'
import { timeBackups } from './commands/backups.ts'
import { measureBadTokens } from './commands/bad-tokens.ts'
import type { Comparison } from './commands/compare.ts'
import { timeEverydayCommands } from './commands/everyday.ts'
import { fill, SIZES } from './commands/fill.ts'
import type { Size } from './commands/fill.ts'
import { timeMembership } from './commands/membership.ts'
import { timeRotation } from './commands/rotation.ts'
import { timeRoutes } from './commands/routes.ts'
import { timeShortCommands } from './commands/short.ts'
import { startSubject } from './commands/subject.ts'
import type { Subject } from './commands/subject.ts'
import { findTools } from './commands/tools.ts'
import type { Tools } from './commands/tools.ts'

/** These share one cluster, in this order. After the rotation, its certificates and tokens are no longer valid. */
const CLUSTER_GROUPS: Record<string, (subject: Subject) => Promise<Comparison[]>> = {
  short: timeShortCommands,
  everyday: timeEverydayCommands,
  routes: timeRoutes,
  backups: timeBackups,
  membership: timeMembership,
  rotation: timeRotation
}
const BAD_TOKENS = 'bad-tokens'

/** The groups of jobs that can be measured on their own. */
export const COMMAND_GROUPS = [...Object.keys(CLUSTER_GROUPS), BAD_TOKENS]

type CommandsRow = Record<'job' | 'size' | 'baseline', string> & Record<'ms' | 'baselineMs' | 'ratio', Range>

export const commands: Benchmark<CommandsRow> = {
  title: 'Commands and routes on one node. Large is 500 MB and 5,000 tokens',
  columns: {
    job: 'Job', size: 'Size', ms: 'Lockkeeper (ms)', baseline: 'Baseline', baselineMs: 'Baseline (ms)', ratio: 'Ratio'
  },
  run: async ({ runs, programs, groups = COMMAND_GROUPS }) => withTeardown(async scope => {
    const program = programs.at(-1)!
    const tools = await findTools(scope, program)
    return withProgram(program, async () => {
      const bySize = await interleave(runs, SIZES, async size => timeCluster(tools, size, groups))
      const rows = bySize.flatMap(([{ name }, results]) => summarize(name, results))
      if (groups.includes(BAD_TOKENS)) rows.push(...summarize('', await measureBadTokens(tools, runs)))
      const jobs = rows.map(row => row.job)
      return rows.toSorted((a, b) => jobs.indexOf(a.job) - jobs.indexOf(b.job))
    })
  })
}

/** Measures the selected groups once, on a new cluster. */
async function timeCluster (tools: Tools, size: Size, groups: readonly string[]): Promise<Comparison[]> {
  const selected = Object.entries(CLUSTER_GROUPS).filter(([name]) => groups.includes(name))
  if (selected.length === 0) return []
  return withTeardown(async scope => {
    const subject = await startSubject(scope, tools)
    await fill(subject.etcd, size)
    const comparisons: Comparison[] = []
    for (const [name, timeGroup] of selected) {
      console.error(`bench: timing ${name}, ${size.name}`)
      comparisons.push(...await timeGroup(subject))
    }
    return comparisons
  })
}

/** @param runs the comparisons of each run, which are in the same order */
function summarize (size: string, runs: ReadonlyArray<readonly Comparison[]>): CommandsRow[] {
  return runs[0]!.map(({ job, baseline }, index) => {
    const results = runs.map(run => run[index]!)
    const digits = results.some(({ baselineMs }) => baselineMs < 10) ? 1 : 0
    return {
      job,
      size,
      ms: toRange(results.map(({ ms }) => ms), digits),
      baseline,
      baselineMs: toRange(results.map(({ baselineMs }) => baselineMs), digits),
      ratio: toRange(results.map(({ ms, baselineMs }) => ms / baselineMs), 2)
    }
  })
}
