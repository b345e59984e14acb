/**
 * Runs the protocol in simulated worlds.
 *
 *     npm run sim -- --seeds N [--from N] [--first]   until the first failure, or all
 *     npm run sim -- --seed N [--smaller]             one of them, step by step; with fewer faults, if it fails so too
 */
import { parseArgs } from 'node:util'
import type { Violation } from './checker.ts'
import { planFor, smaller } from './plan.ts'
import type { Plan } from './plan.ts'
import { run } from './run.ts'

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '300' },
    from: { type: 'string', default: '1' },
    first: { type: 'boolean', default: false },
    seed: { type: 'string' },
    smaller: { type: 'boolean', default: false },
    lines: { type: 'string', default: '200' }
  }
})

/** More than this many plans are not tried in search of a smaller one. */
const MAX_TRIES = 500

async function smallest (plan: Plan, { promise }: Violation): Promise<Plan> {
  let best = plan
  for (let tries = 0, isSmaller = true; isSmaller && tries < MAX_TRIES;) {
    isSmaller = false
    for (const candidate of smaller(best)) {
      if (++tries >= MAX_TRIES) break
      const { violations } = await run(candidate)
      if (violations[0]?.promise !== promise) continue
      best = candidate
      isSmaller = true
      break
    }
  }
  return best
}

async function show (seed: number): Promise<number> {
  let plan = planFor(seed)
  const [violation] = (await run(plan)).violations
  if (values.smaller && violation !== undefined) plan = await smallest(plan, violation)
  const lines: string[] = []
  const { violations } = await run(plan, line => { lines.push(line) })
  const { joiners, faults, traps, ambushes, ...rest } = plan
  console.log(JSON.stringify(rest))
  for (const part of [...joiners, ...faults, ...traps, ...ambushes]) console.log(JSON.stringify(part))
  console.log(lines.slice(-Number(values.lines)).join('\n'))
  return violations.length
}

async function runMany (from: number, wanted: number): Promise<number> {
  const beganAtMs = performance.now()
  const total = { steps: 0, virtualMs: 0, add: 0, promote: 0, remove: 0, unavoidable: 0 }
  const broken = new Map<string, number[]>()
  let count = 0
  for (let seed = from; count < wanted && !(values.first && broken.size > 0); seed++) {
    count++
    const { violations, steps, durationMs: tookMs, counts, unavoidable } = await run(planFor(seed))
    total.steps += steps
    total.virtualMs += tookMs
    total.unavoidable += unavoidable
    for (const kind of ['add', 'promote', 'remove'] as const) total[kind] += counts[kind]
    for (const { promise, text } of violations) {
      console.log(`broken: ${promise}: ${text}\n  see it again: npm run sim -- --seed ${seed} --smaller`)
      broken.set(promise, [...broken.get(promise) ?? [], seed])
    }
    if (count % 1_000 === 0) console.error(`${count} of ${wanted} seeds`)
    // Lets Ctrl-C through.
    if (seed % 10 === 0) await new Promise(resolve => { setImmediate(resolve) })
  }
  const seconds = (performance.now() - beganAtMs) / 1_000
  console.log(`${count} seeds in ${seconds.toFixed(1)} s: ${Math.round(total.virtualMs / 60_000)} minutes, ` +
    `${total.steps} steps; ${total.add} members added, ${total.promote} promoted, ${total.remove} removed`)
  for (const [promise, seeds] of broken) {
    console.log(`broken ${seeds.length} times: ${promise}: seeds ${seeds.slice(0, 8).join(', ')}`)
  }
  return broken.size
}

const failures = values.seed === undefined
  ? await runMany(Number(values.from), Number(values.seeds))
  : await show(Number(values.seed))
process.exitCode = failures > 0 ? 1 : 0
