/**
 * Mutation tests for the simulation. Each test injects one bug into the production source, and expects the invariant
 * checker to report a violation in a run that the unmodified source passes.
 */
import t from 'tap'
import { BUGS, DETECTING_SCENARIOS } from '../../tools/sim/bugs.ts'
import { buildSimulation, findViolations, simulate } from '../../tools/sim/build.ts'
import { SEEDS_PER_HISTORY } from '../../tools/sim/histories.ts'

const MAX_SEEDS = 5_000

const originalPath = await buildSimulation('original')

for (const [bug, mutations] of Object.entries(BUGS)) {
  t.test(`detects ${bug}`, async t => {
    const mutantPath = await buildSimulation('mutant', mutations)
    const filter = DETECTING_SCENARIOS[bug] ?? []
    // A history must detect its bug in the seeds that `npm run test:all` runs.
    const count = filter.includes('--history') ? SEEDS_PER_HISTORY : MAX_SEEDS
    const output = await simulate(mutantPath, '--seeds', String(count), '--fail-fast', ...filter)
    const seed = /--seed (\d+)/.exec(output)?.[1]
    t.ok(seed, 'the checker reports a violation')
    if (seed === undefined) return
    t.comment(`seed ${seed}: ${findViolations(output).join('; ')}`)
    const original = await simulate(originalPath, '--seeds', '1', '--from', seed, ...filter)
    t.same(findViolations(original), [], 'the unmodified source passes that seed')
  })
}
