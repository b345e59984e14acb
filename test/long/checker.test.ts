/**
 * Mutation tests for the simulation. Each test injects one bug into the production source and expects the invariant
 * checker to report a violation.
 */
import t from 'tap'
import { BUGS } from '../sim/bugs.ts'
import { buildSimulation, findViolations, simulate } from '../sim/build.ts'

/** The unmodified source passes all of these seeds. docs/testing.md names a few later ones that it fails. */
const MAX_SEEDS = 1_300

for (const [bug, mutations] of Object.entries(BUGS)) {
  t.test(`detects ${bug}`, async t => {
    const bundlePath = await buildSimulation('mutant', mutations)
    const filter = bug.startsWith('a cleanup') ? ['--cleanup'] : []
    const output = await simulate(bundlePath, '--seeds', String(MAX_SEEDS), '--fail-fast', ...filter)
    const [violation] = findViolations(output)
    t.ok(violation, 'the checker reports a violation')
    t.comment(`${violation ?? 'no violation'} (after ${/^\d+ seeds/m.exec(output)?.[0]})`)
  })
}
