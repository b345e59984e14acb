/** The command line of the simulation. See `npm run sim -- --help`. */
import { setImmediate } from 'node:timers/promises'
import { Command, InvalidArgumentError, Option } from 'commander'
import { formatViolation } from './checker.ts'
import type { Invariant } from './checker.ts'
import { loadHistory } from './histories.ts'
import { formatRuleCounts, startCounting } from './rule-counts.ts'
import { runScenario } from './run.ts'
import { generateScenario, shrinkCandidates } from './scenario.ts'
import type { Scenario } from './scenario.ts'

interface Flags {
  readonly seeds: number
  readonly from: number
  readonly failFast?: true
  readonly cleanup?: true
  readonly maintenance?: true
  readonly directed?: true
  readonly history?: string
  readonly seed?: number
  readonly shrink?: true
  readonly lines: number
}

const flags = new Command('npm run sim --')
  .description('Simulates the join protocol deterministically. Exits with 1 if an invariant is violated.')
  .option('--seeds <count>', 'run this many scenarios, and print how often each rule fired', parseCount, 300)
  .option('--from <seed>', 'the first seed', parseCount, 1)
  .option('--fail-fast', 'stop at the first violation')
  .option('--cleanup', 'skip the scenarios without dead-member cleanup')
  .option('--maintenance', 'skip the scenarios without a turn of either kind')
  .option('--directed', 'skip the random scenarios')
  .addOption(new Option('--history <name>', 'run a scenario from test/tools/sim/histories.ts with every seed')
    .conflicts(['cleanup', 'maintenance', 'directed']))
  .option('--seed <seed>', 'replay one scenario, and print its trace', parseCount)
  .option('--shrink', 'with --seed, first minimize the scenario if it fails')
  .option('--lines <count>', 'with --seed, print this many lines from the end of the trace', parseCount, 200)
  .parse()
  .opts<Flags>()

const MAX_SHRINK_ATTEMPTS = 500

function parseCount (text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError('Expected a positive integer.')
  return Number(text)
}

function loadScenario (seed: number): Scenario {
  return flags.history === undefined ? generateScenario(seed) : loadHistory(flags.history, seed)
}

/** Greedily simplifies a scenario for as long as it still violates the same invariant. */
async function shrink (scenario: Scenario, invariant: Invariant): Promise<Scenario> {
  let smallest = scenario
  for (let attempts = 0, madeProgress = true; madeProgress && attempts < MAX_SHRINK_ATTEMPTS;) {
    madeProgress = false
    for (const candidate of shrinkCandidates(smallest)) {
      if (++attempts >= MAX_SHRINK_ATTEMPTS) break
      const { violations } = await runScenario(candidate)
      if (violations[0]?.invariant !== invariant) continue
      smallest = candidate
      madeProgress = true
      break
    }
  }
  return smallest
}

/** Prints the scenario and trace for one seed. Returns true if all invariants held. */
async function replaySeed (seed: number): Promise<boolean> {
  let scenario = loadScenario(seed)
  const [violation] = (await runScenario(scenario)).violations
  if (flags.shrink && violation !== undefined) scenario = await shrink(scenario, violation.invariant)
  const trace: string[] = []
  const { violations } = await runScenario(scenario, line => { trace.push(line) })
  const { joiners, timedFaults, failpoints, promotionFaults, ...settings } = scenario
  console.log(JSON.stringify(settings))
  for (const item of [...joiners, ...timedFaults, ...failpoints, ...promotionFaults]) console.log(JSON.stringify(item))
  console.log(trace.slice(-flags.lines).join('\n'))
  return violations.length === 0
}

/** Runs consecutive seeds, printing each violation and a summary. Returns true if all invariants held. */
async function runSeeds (firstSeed: number, seedCount: number): Promise<boolean> {
  const startedAtMs = performance.now()
  const total = { steps: 0, virtualMs: 0, add: 0, promote: 0, remove: 0 }
  const failingSeeds = new Map<Invariant, number[]>()
  const historyFlag = flags.history === undefined ? '' : ` --history "${flags.history}"`
  let completed = 0
  for (let seed = firstSeed; completed < seedCount && !(flags.failFast && failingSeeds.size > 0); seed++) {
    const scenario = loadScenario(seed)
    if (flags.cleanup && scenario.deadMemberTimeoutMs === 0) continue
    const hasTurn = scenario.timedFaults.some(({ kind }) => kind === 'maintenance' || kind === 'restart')
    if (flags.maintenance && !hasTurn) continue
    if (flags.directed && scenario.directedName === undefined) continue
    startCounting(seed)
    const { violations, steps, durationMs, changeCounts } = await runScenario(scenario)
    completed++
    total.steps += steps
    total.virtualMs += durationMs
    for (const kind of ['add', 'promote', 'remove'] as const) total[kind] += changeCounts[kind]
    for (const violation of violations) {
      console.log(`${formatViolation(violation)}\n  to reproduce: npm run sim -- --seed ${seed} --shrink${historyFlag}`)
      failingSeeds.set(violation.invariant, [...failingSeeds.get(violation.invariant) ?? [], seed])
    }
    if (completed % 1_000 === 0) console.error(`${completed} of ${seedCount} seeds`)
    // Yield to the event loop so that Ctrl-C is handled.
    if (seed % 10 === 0) await setImmediate()
  }
  const seconds = (performance.now() - startedAtMs) / 1_000
  console.log(formatRuleCounts())
  console.log(`${completed} seeds in ${seconds.toFixed(1)} s: ${Math.round(total.virtualMs / 60_000)} simulated ` +
    `minutes, ${total.steps} steps; ${total.add} members added, ${total.promote} promoted, ${total.remove} removed`)
  for (const [invariant, seeds] of failingSeeds) {
    console.log(`${invariant}: ${seeds.length} violation(s), first seeds: ${seeds.slice(0, 8).join(', ')}`)
  }
  return failingSeeds.size === 0
}

const passed = flags.seed === undefined
  ? await runSeeds(flags.from, flags.seeds)
  : await replaySeed(flags.seed)
process.exitCode = passed ? 0 : 1
