/** Grows a cluster from one voter to seven, with and without Lockkeeper. */
import { bundleLibrary } from '../../../scripts/library.ts'
import { startCluster } from '../../support/etcd.ts'
import {
  interleave, median, sum, toRange, toSeconds, toSecondsRange, withMethodName, withProgram, withTeardown
} from './benchmark.ts'
import type { Benchmark, Range } from './benchmark.ts'
import { bareLoop, joinApi, joinCommand, joinProgram, timeJoins } from './joins.ts'
import type { JoinMethod, JoinRun } from './joins.ts'

const SIZES = [3, 5, 7]

/**
 * The phases are those of the run with the median duration, so they add up to the total. `failedRequests` covers all
 * runs in full.
 */
export type GrowthRow = Record<'method', string> & Record<'totalSeconds' | 'ratio', Range> &
  Record<'voters' | 'waitSeconds' | 'startSeconds' | 'promoteSeconds' | 'failedRequests', number>

export const growth: Benchmark<GrowthRow> = {
  title: 'Growth from one voter',
  columns: {
    voters: 'Voters',
    method: 'Method',
    waitSeconds: 'Wait (s)',
    startSeconds: 'Start (s)',
    promoteSeconds: 'Promote (s)',
    totalSeconds: 'Total (s)',
    ratio: '× bare loop',
    failedRequests: 'Failed requests'
  },
  async run ({ runs, programs }) {
    await bundleLibrary()
    const methods = [
      { name: 'bare etcd loop', grow: async () => grow(bareLoop) },
      { name: 'join API', grow: async () => grow(joinApi) },
      ...programs.map(program => ({
        name: `join, ${program.name}`, grow: async () => withProgram(program, async () => grow(joinCommand))
      })),
      { name: 'runMember', grow: async () => grow(joinProgram) }
    ]
    const measured = await interleave(runs, methods, async method => withMethodName(method.name, method.grow))
    const [, bareRuns] = measured[0]!
    return SIZES.flatMap(voters => measured.map(([{ name }, joinRuns]) => {
      const bareMs = listTotalsMs(bareRuns, voters)
      const ratios = listTotalsMs(joinRuns, voters).map((totalMs, run) => totalMs / bareMs[run]!)
      return { voters, method: name, ...summarize(joinRuns, voters), ratio: toRange(ratios, 3) }
    }))
  }
}

function listTotalsMs (runs: readonly JoinRun[], voters: number): number[] {
  return runs.map(({ joins }) => joins[voters - 2]!.promotedMs)
}

async function grow (method: JoinMethod): Promise<JoinRun> {
  return withTeardown(async scope => {
    const { first } = await startCluster(scope)
    return timeJoins(scope, first, await method(scope, first), Math.max(...SIZES) - 1)
  })
}

/** Summarizes the runs up to the point at which the cluster had the given number of voters. */
function summarize (runs: readonly JoinRun[], voters: number): Omit<GrowthRow, 'voters' | 'method' | 'ratio'> {
  const totalsMs = listTotalsMs(runs, voters)
  const totalMs = median(totalsMs)
  const joins = runs[totalsMs.indexOf(totalMs)]!.joins.slice(0, voters - 1)
  // The bare loop can promote a member before it has started, and add the next. Count such an overlap only once.
  const phases = joins.map(({ addedMs, startedMs, promotedMs }, index) => ({
    startMs: Math.max(0, startedMs - Math.max(addedMs, joins[index - 1]?.promotedMs ?? 0)),
    promoteMs: promotedMs - startedMs
  }))
  const startMs = sum(phases.map(phase => phase.startMs))
  const promoteMs = sum(phases.map(phase => phase.promoteMs))
  return {
    waitSeconds: toSeconds(totalMs - startMs - promoteMs),
    startSeconds: toSeconds(startMs),
    promoteSeconds: toSeconds(promoteMs),
    totalSeconds: toSecondsRange(totalsMs),
    failedRequests: sum(runs.map(run => run.failedRequests))
  }
}
