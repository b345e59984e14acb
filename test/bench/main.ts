/** The entry point of `npm run bench`. See docs/performance.md. */
import { writeFile } from 'node:fs/promises'
import { availableParallelism, cpus } from 'node:os'
import { Argument, Command, InvalidArgumentError } from 'commander'
import { findEtcd } from '../../src/member/etcd/binary.ts'
import type { Benchmark, Row } from './benchmark.ts'
import { drawGrowthChart } from './chart.ts'
import { estimates } from './estimates.ts'
import { growth } from './growth.ts'
import type { GrowthRow } from './growth.ts'
import { idle } from './idle.ts'
import { largeDatabase } from './large-database.ts'
import { restart } from './restart.ts'
import { rollingRestart } from './rolling-restart.ts'
import { waiting } from './waiting.ts'

const BENCHMARKS: Record<string, Benchmark> = {
  growth, estimates, 'large-database': largeDatabase, restart, 'rolling-restart': rollingRestart, waiting, idle
}

const command = new Command('npm run bench --')
  .description('Measures Lockkeeper against real etcd processes. Run it on an otherwise idle machine.')
  .addArgument(new Argument('[name...]', 'the benchmarks to run; all by default').choices(Object.keys(BENCHMARKS)))
  .option('--runs <n>', 'runs per median', parseRuns, 3)
  .option('--json', 'print JSON instead of Markdown tables')
  .option('--chart <file>', 'also draw the growth benchmark as SVG')
  .parse()
const { runs, json = false, chart } = command.opts<{ runs: number, json?: boolean, chart?: string }>()
const names = command.args.length > 0 ? command.args : Object.keys(BENCHMARKS)
if (chart !== undefined && !names.includes('growth')) command.error('error: --chart requires the growth benchmark')

function parseRuns (value: string): number {
  if (!/^[1-9]\d*$/.test(value)) throw new InvalidArgumentError('Expected a positive integer.')
  return Number(value)
}

/** Formats a Markdown table that is also aligned as plain text. */
function formatTable ({ columns }: Benchmark, rows: readonly Row[]): string {
  const paddedColumns = Object.entries(columns).map(([field, heading]) => {
    const values = rows.map(row => row[field] ?? '')
    const digits = Math.max(...values.map(value => String(value).split('.')[1]?.length ?? 0))
    const cells = [heading, ...values.map(value => typeof value === 'number' ? value.toFixed(digits) : value)]
    const width = Math.max(...cells.map(cell => cell.length))
    return typeof values[0] === 'number'
      ? cells.map(cell => cell.padStart(width)).toSpliced(1, 0, ':'.padStart(width, '-'))
      : cells.map(cell => cell.padEnd(width)).toSpliced(1, 0, '-'.repeat(width))
  })
  return paddedColumns[0]!.map((_, line) => `| ${paddedColumns.map(cells => cells[line]).join(' | ')} |\n`).join('')
}

const found = await findEtcd()
if (!found.ok) throw new Error(found.message)
const environment = {
  etcd: found.etcd.version,
  node: process.versions.node,
  cpu: cpus()[0]?.model,
  cores: availableParallelism()
}
if (!json) console.log(`${Object.entries(environment).map(entry => entry.join(' ')).join(', ')}\n`)

const results: Record<string, Row[]> = {}
for (const name of names) {
  const benchmark = BENCHMARKS[name]!
  const startMs = performance.now()
  console.error(`bench: running ${name}`)
  results[name] = await benchmark.run({ runs })
  console.error(`bench: ${name} took ${Math.round((performance.now() - startMs) / 1_000)} s`)
  if (!json) console.log(`${benchmark.title}\n\n${formatTable(benchmark, results[name])}`)
}
if (json) console.log(JSON.stringify({ environment, runs, results }, undefined, 2))
if (chart !== undefined) await writeFile(chart, drawGrowthChart(results['growth'] as GrowthRow[]))
