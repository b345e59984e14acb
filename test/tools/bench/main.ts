/** The entry point of `npm run bench`. See docs/performance.md. */
import { writeFile } from 'node:fs/promises'
import { loadavg } from 'node:os'
import { Argument, Command, InvalidArgumentError, Option } from 'commander'
import { round } from './benchmark.ts'
import type { Benchmark, Row } from './benchmark.ts'
import { drawGrowthChart } from './chart.ts'
import { COMMAND_GROUPS, commands } from './commands.ts'
import { election } from './election.ts'
import { prepareEnvironment } from './environment.ts'
import { estimates } from './estimates.ts'
import { firstAdmission } from './first-admission.ts'
import { growth } from './growth.ts'
import type { GrowthRow } from './growth.ts'
import { history } from './history.ts'
import { idle } from './idle.ts'
import { install } from './install.ts'
import { largeDatabase } from './large-database.ts'
import { restart } from './restart.ts'
import { rollingRestart } from './rolling-restart.ts'
import { turns } from './turns.ts'
import { unread } from './unread.ts'
import { waiting } from './waiting.ts'

const BENCHMARKS: Record<string, Benchmark> = {
  commands,
  history,
  install,
  election,
  growth,
  'first-admission': firstAdmission,
  estimates,
  'large-database': largeDatabase,
  restart,
  'rolling-restart': rollingRestart,
  turns,
  waiting,
  unread,
  idle
}

const command = new Command('npm run bench --')
  .description('Measures Lockkeeper against real etcd processes. Run it on an otherwise idle machine.')
  .addArgument(new Argument('[name...]', 'the benchmarks to run; all by default').choices(Object.keys(BENCHMARKS)))
  .option('--runs <n>', 'runs per figure', parseRuns, 3)
  .addOption(new Option('--only <group...>', 'the parts of the commands benchmark to run').choices(COMMAND_GROUPS))
  .option('--no-executable', 'do not build and measure the standalone executable')
  .option('--json', 'print JSON instead of Markdown tables')
  .option('--chart <file>', 'also draw the growth benchmark as SVG')
  .parse()
const { runs, executable, json = false, chart, only } =
  command.opts<{ runs: number, executable: boolean, json?: boolean, chart?: string, only?: string[] }>()
const names = command.args.length > 0 ? command.args : Object.keys(BENCHMARKS)
if (chart !== undefined && !names.includes('growth')) command.error('error: --chart requires the growth benchmark')
if (only !== undefined && !names.includes('commands')) command.error('error: --only requires the commands benchmark')

function parseRuns (value: string): number {
  if (!/^[1-9]\d*$/.test(value)) throw new InvalidArgumentError('Expected a positive integer.')
  return Number(value)
}

/** @param digits the decimal places of a plain number */
function formatCell (value: Row[string], digits: number): string {
  if (typeof value === 'string') return value
  if (typeof value === 'number') return value.toFixed(digits)
  const [median, min, max] = [value.median, value.min, value.max].map(number => number.toFixed(value.digits))
  return min === max ? median! : `${median} (${min}–${max})`
}

/** Formats a Markdown table that is also aligned as plain text. */
function formatTable ({ columns }: Benchmark, rows: readonly Row[]): string {
  const paddedColumns = Object.entries(columns).map(([field, heading]) => {
    const values = rows.map(row => row[field] ?? '')
    const numbers = values.filter(value => typeof value === 'number')
    const digits = Math.max(0, ...numbers.map(value => String(value).split('.')[1]?.length ?? 0))
    const cells = [heading, ...values.map(value => formatCell(value, digits))]
    const width = Math.max(...cells.map(cell => cell.length))
    return values.some(value => typeof value !== 'string')
      ? cells.map(cell => cell.padStart(width)).toSpliced(1, 0, ':'.padStart(width, '-'))
      : cells.map(cell => cell.padEnd(width)).toSpliced(1, 0, '-'.repeat(width))
  })
  return paddedColumns[0]!.map((_, line) => `| ${paddedColumns.map(cells => cells[line]).join(' | ')} |\n`).join('')
}

/** Returns the load average of the last minute. */
const readLoad = (): number => round(loadavg()[0]!, 2)

// Only this figure shows whether the machine is idle. The later ones include the benchmarks' own load.
const loadAverage = readLoad()
const { programs, description } = await prepareEnvironment({ withExecutable: executable })
const environment = { ...description, loadAverage, runs }
if (!json) {
  console.log(Object.entries(environment).map(entry => entry.join(' ')).join(', '))
  console.log('Figures with a range are the median (minimum–maximum) of the runs.\n')
}

const results: Record<string, Row[]> = {}
const loadAverages: Record<string, Record<'before' | 'after', number>> = {}
for (const name of names) {
  const benchmark = BENCHMARKS[name]!
  const startMs = performance.now()
  const before = readLoad()
  console.error(`bench: running ${name}`)
  results[name] = await benchmark.run({ runs, programs, groups: only })
  const after = readLoad()
  loadAverages[name] = { before, after }
  console.error(`bench: ${name} took ${Math.round((performance.now() - startMs) / 1_000)} s`)
  const heading = `${benchmark.title} (load average ${before} before, ${after} after)`
  if (!json) console.log(`${heading}\n\n${formatTable(benchmark, results[name])}`)
}
if (json) console.log(JSON.stringify({ environment, loadAverages, results }, undefined, 2))
if (chart !== undefined) await writeFile(chart, drawGrowthChart(results['growth'] as GrowthRow[]))
