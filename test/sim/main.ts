/**
 * Deterministic simulation of the join protocol. Exits with status 1 if an invariant is violated.
 *
 *     npm run sim -- --seeds N [--from SEED] [--fail-fast] [--cleanup] [--directed]
 *         Runs N scenarios, and prints how often each rule fired. --fail-fast stops at the first violation.
 *         --cleanup skips the scenarios without cleanup, and --directed skips the random ones.
 *     npm run sim -- --seed SEED [--shrink] [--lines N]
 *         Replays one scenario and prints the last N lines of its trace. --shrink first minimizes a failing scenario.
 */
import { setImmediate } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { formatViolation } from './checker.ts'
import type { Invariant } from './checker.ts'
import { formatRuleCounts, startCounting } from './rule-counts.ts'
import { runScenario } from './run.ts'
import { generateScenario, shrinkCandidates } from './scenario.ts'
import type { Scenario } from './scenario.ts'

const { values: flags } = parseArgs({
  options: {
    'seeds': { type: 'string', default: '300' },
    'from': { type: 'string', default: '1' },
    'fail-fast': { type: 'boolean', default: false },
    'cleanup': { type: 'boolean', default: false },
    'directed': { type: 'boolean', default: false },
    'seed': { type: 'string' },
    'shrink': { type: 'boolean', default: false },
    'lines': { type: 'string', default: '200' }
  }
})

const MAX_SHRINK_ATTEMPTS = 500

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
  let scenario = generateScenario(seed)
  const [violation] = (await runScenario(scenario)).violations
  if (flags.shrink && violation !== undefined) scenario = await shrink(scenario, violation.invariant)
  const trace: string[] = []
  const { violations } = await runScenario(scenario, line => { trace.push(line) })
  const { joiners, timedFaults, failpoints, promotionFaults, ...settings } = scenario
  console.log(JSON.stringify(settings))
  for (const item of [...joiners, ...timedFaults, ...failpoints, ...promotionFaults]) console.log(JSON.stringify(item))
  console.log(trace.slice(-Number(flags.lines)).join('\n'))
  return violations.length === 0
}

/** Runs consecutive seeds, printing each violation and a summary. Returns true if all invariants held. */
async function runSeeds (firstSeed: number, seedCount: number): Promise<boolean> {
  const startedAtMs = performance.now()
  const total = { steps: 0, virtualMs: 0, add: 0, promote: 0, remove: 0 }
  const failingSeeds = new Map<Invariant, number[]>()
  let completed = 0
  for (let seed = firstSeed; completed < seedCount && !(flags['fail-fast'] && failingSeeds.size > 0); seed++) {
    const scenario = generateScenario(seed)
    if (flags.cleanup && scenario.deadMemberTimeoutMs === 0) continue
    if (flags.directed && scenario.directedName === undefined) continue
    startCounting(seed)
    const { violations, steps, durationMs, changeCounts } = await runScenario(scenario)
    completed++
    total.steps += steps
    total.virtualMs += durationMs
    for (const kind of ['add', 'promote', 'remove'] as const) total[kind] += changeCounts[kind]
    for (const violation of violations) {
      console.log(`${formatViolation(violation)}\n  to reproduce: npm run sim -- --seed ${seed} --shrink`)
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
  ? await runSeeds(Number(flags.from), Number(flags.seeds))
  : await replaySeed(Number(flags.seed))
process.exitCode = passed ? 0 : 1
