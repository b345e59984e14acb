/** The types and helpers that all benchmarks share. */
import { readFile } from 'node:fs/promises'
import type { Teardown } from '../../support/etcd.ts'

/** The results of several runs, rounded to `digits` decimal places. */
export type Range = Readonly<Record<'median' | 'min' | 'max' | 'digits', number>>

export type Row = Readonly<Record<string, string | number | Range>>

/** A build of Lockkeeper. */
export interface Program {
  readonly name: string
  /** Undefined for `dist/lockkeeper.js` on the Node that runs the benchmarks. */
  readonly executable?: string
}

export interface BenchmarkOptions {
  /** How often to repeat each measurement. */
  readonly runs: number
  /** The builds to compare. The first is the one that the test helpers run by default. */
  readonly programs: readonly Program[]
  /** The parts to run, of a benchmark that has several. Default: all. */
  readonly groups?: readonly string[] | undefined
}

export interface Benchmark<R extends Row = Row> {
  readonly title: string
  /** The table's column headings, by field. The fields are the keys of the JSON output. */
  readonly columns: Readonly<Record<keyof R, string>>
  run: (options: BenchmarkOptions) => Promise<R[]>
}

/** Runs `task`, then stops the processes and removes the files that it created, newest first. */
export async function withTeardown<T> (task: (scope: Teardown) => Promise<T>): Promise<T> {
  const steps: Array<() => unknown> = []
  try {
    return await task({ teardown: step => { steps.unshift(step) } })
  } finally {
    for (const step of steps) await step()
  }
}

/** Runs `task`, and names the method that it measures in any error. */
export async function withMethodName<T> (name: string, task: () => Promise<T>): Promise<T> {
  try {
    return await task()
  } catch (cause) {
    throw new Error(`cannot measure the method "${name}"`, { cause })
  }
}

/** Runs `task`, during which the test helpers start `program`. Calls must not overlap. */
export async function withProgram<T> ({ executable }: Program, task: () => Promise<T>): Promise<T> {
  if (executable !== undefined) process.env['TEST_EXECUTABLE'] = executable
  try {
    return await task()
  } finally {
    delete process.env['TEST_EXECUTABLE']
  }
}

/**
 * Measures each subject in turn, `runs` times, so that a change in the machine's speed affects them all.
 * @returns each subject with its results
 */
export async function interleave<Subject, Result> (
  runs: number, subjects: readonly Subject[], measure: (subject: Subject) => Promise<Result>
): Promise<Array<[Subject, Result[]]>> {
  const measured = subjects.map((subject): [Subject, Result[]] => [subject, []])
  for (let run = 0; run < runs; run++) {
    for (const [subject, results] of measured) results.push(await measure(subject))
  }
  return measured
}

/** Returns the nearest-rank percentile, for a `rank` from 0 to 100. Returns NaN if there are no values. */
export function percentile (values: readonly number[], rank: number): number {
  return values.toSorted((a, b) => a - b)[Math.max(0, Math.ceil(values.length * rank / 100) - 1)] ?? NaN
}

export const median = (values: readonly number[]): number => percentile(values, 50)
export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)
export const round = (value: number, digits = 0): number => Number(value.toFixed(digits))
export const toSeconds = (ms: number): number => round(ms / 1_000, 2)

/** Summarizes the results of several runs. */
export function toRange (values: readonly number[], digits = 0): Range {
  const at = (rank: number): number => round(percentile(values, rank), digits)
  return { median: at(50), min: at(0), max: at(100), digits }
}

export const toSecondsRange = (valuesMs: readonly number[]): Range => toRange(valuesMs.map(ms => ms / 1_000), 2)

export interface ProcessUsage {
  /** The share of one core, user and system time combined. Excludes child processes. */
  readonly cpuPercent: number
  /** The resident set size at the end of the interval, in units of 10^6 bytes. */
  readonly rssMb: number
  /** The part of `rssMb` that is not backed by files, and that the kernel therefore cannot drop or share. */
  readonly anonymousMb: number
}

/** Linux reports CPU time in units of USER_HZ, which is 100 on all architectures that etcd supports. */
const CLOCK_TICK_MS = 10

/** Starts measuring a process. Returns a function that reports its usage since this call. */
export async function measureUsage (pid: number): Promise<() => Promise<ProcessUsage>> {
  const readCpuMs = async (): Promise<number> => {
    // utime and stime are fields 14 and 15 in proc_pid_stat(5). Field 2, the name in parentheses, can contain spaces.
    const fields = (await readFile(`/proc/${pid}/stat`, 'utf8')).replace(/^.*\) /, '').split(' ')
    return (Number(fields[11]) + Number(fields[12])) * CLOCK_TICK_MS
  }
  const startCpuMs = await readCpuMs()
  const startMs = performance.now()
  return async () => {
    const cpuPercent = 100 * (await readCpuMs() - startCpuMs) / (performance.now() - startMs)
    const status = await readFile(`/proc/${pid}/status`, 'utf8')
    const readMb = (field: string): number =>
      round(Number(new RegExp(`^${field}:\\s+(\\d+) kB`, 'm').exec(status)?.[1]) * 1_024 / 1e6)
    return { cpuPercent: round(cpuPercent, 2), rssMb: readMb('VmRSS'), anonymousMb: readMb('RssAnon') }
  }
}
