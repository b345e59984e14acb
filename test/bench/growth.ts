/** Grows a cluster from one voter to seven, with and without Lockkeeper. */
import { startCluster } from '../support/etcd.ts'
import { median, round, sum, toSeconds, withTeardown } from './benchmark.ts'
import type { Benchmark } from './benchmark.ts'
import { bareLoop, joinApi, joinCommand, timeJoins } from './joins.ts'
import type { JoinMethod, JoinRun } from './joins.ts'

const SIZES = [3, 5, 7]
const METHODS = { 'bare etcd loop': bareLoop, 'join API': joinApi, 'lockkeeper join': joinCommand }

/**
 * The phases are those of the run with the median duration, so they add up to the total. `failedRequests` covers all
 * runs in full.
 */
export type GrowthRow = Record<'method', string> & Record<
  | 'voters' | 'waitSeconds' | 'startSeconds' | 'promoteSeconds' | 'totalSeconds' | 'spreadSeconds' | 'ratio'
  | 'failedRequests', number
>

export const growth: Benchmark<GrowthRow> = {
  title: 'Growth from one voter',
  columns: {
    voters: 'Voters',
    method: 'Method',
    waitSeconds: 'Wait (s)',
    startSeconds: 'Start (s)',
    promoteSeconds: 'Promote (s)',
    totalSeconds: 'Total (s)',
    spreadSeconds: 'Max − min (s)',
    ratio: '× bare loop',
    failedRequests: 'Failed requests'
  },
  async run ({ runs }) {
    const results = Object.entries(METHODS).map(([name, method]) => ({ name, method, runs: [] as JoinRun[] }))
    // Interleave the methods, so that a change in the machine's speed affects them all.
    for (let run = 0; run < runs; run++) {
      for (const result of results) result.runs.push(await grow(result.method))
    }
    return SIZES.flatMap(voters => {
      const rows = results.map(({ name, runs }) => ({ voters, method: name, ...summarize(runs, voters) }))
      return rows.map(row => ({ ...row, ratio: round(row.totalSeconds / rows[0]!.totalSeconds, 3) }))
    })
  }
}

async function grow (method: JoinMethod): Promise<JoinRun> {
  return withTeardown(async scope => {
    const { first } = await startCluster(scope)
    return timeJoins(scope, first, await method(scope, first), Math.max(...SIZES) - 1)
  })
}

/** Summarizes the runs up to the point at which the cluster had the given number of voters. */
function summarize (runs: readonly JoinRun[], voters: number): Omit<GrowthRow, 'voters' | 'method' | 'ratio'> {
  const totalsMs = runs.map(({ joins }) => joins[voters - 2]!.promotedMs)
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
    totalSeconds: toSeconds(totalMs),
    spreadSeconds: toSeconds(Math.max(...totalsMs) - Math.min(...totalsMs)),
    failedRequests: sum(runs.map(run => run.failedRequests))
  }
}
