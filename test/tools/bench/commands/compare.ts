/** Times a job beside its baselines. */
import { interleave, median, withMethodName } from '../benchmark.ts'

/** One execution of a job or a baseline. It must reject if that fails. `index` counts its executions from 0. */
export type Task = (index: number) => Promise<unknown>

export interface Baseline {
  readonly name: string
  readonly run: Task
}

export interface Job extends Baseline {
  readonly baselines: readonly Baseline[]
}

export interface Comparison {
  readonly job: string
  readonly ms: number
  readonly baseline: string
  readonly baselineMs: number
}

/** Returns the milliseconds that `task` takes. */
export async function time (task: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await task()
  return performance.now() - startMs
}

/** Runs each job `repeats` times, alternating with its baselines, and compares the medians. */
export async function compare (repeats: number, jobs: readonly Job[]): Promise<Comparison[]> {
  const comparisons: Comparison[] = []
  for (const job of jobs) {
    const counted = [job, ...job.baselines].map(({ name, run }) => ({ name, run, count: 0 }))
    const measured = await interleave(repeats, counted, async task =>
      withMethodName(task.name, async () => time(async () => task.run(task.count++))))
    const [own, ...baselines] = measured.map(([{ name }, timesMs]) => ({ name, ms: median(timesMs) }))
    for (const { name, ms } of baselines) {
      comparisons.push({ job: job.name, ms: own!.ms, baseline: name, baselineMs: ms })
    }
  }
  return comparisons
}

/** Runs a job `count` times without a pause, and then its baseline. Compares the means, so that a stall counts. */
export async function compareInSeries (count: number, job: Baseline, baseline: Baseline): Promise<Comparison> {
  const timeEach = async ({ name, run }: Baseline): Promise<number> => withMethodName(name, async () => {
    const totalMs = await time(async () => { for (let index = 0; index < count; index++) await run(index) })
    return totalMs / count
  })
  return { job: job.name, ms: await timeEach(job), baseline: baseline.name, baselineMs: await timeEach(baseline) }
}
