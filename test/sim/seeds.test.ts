import t from 'tap'
import type { Test } from 'tap'
import { IS_FULL_EXPLORATION } from '../support/exploration.ts'
import { buildSimulation, findViolations, simulate } from './build.ts'
import { DIRECTED_SCENARIOS } from './directed.ts'
import { HISTORIES, SEEDS_PER_HISTORY } from './histories.ts'

const bundlePath = await buildSimulation('test')

async function checkSeeds (t: Test, count: number, ...flags: readonly string[]): Promise<string> {
  const output = await simulate(bundlePath, '--seeds', String(count), ...flags)
  t.match(output, new RegExp(`^${count} seeds`, 'm'))
  t.same(findViolations(output), [])
  return output
}

if (IS_FULL_EXPLORATION) {
  t.test('all invariants hold and every rule fires in 225 random and 75 directed runs', async t => {
    const output = await checkSeeds(t, 300)
    t.match(output, /^[1-9]\d{2,} of \d+ rules fired/m, 'the rules were found')
    t.same(output.match(/^uncovered: .*/gm) ?? [], [], 'add a scenario to directed.ts for each uncovered rule')
  })
} else {
  t.test('all invariants hold in the first 30 seeds, and in one run of each directed scenario', async t => {
    await checkSeeds(t, 30)
    await checkSeeds(t, Object.keys(DIRECTED_SCENARIOS).length, '--directed')
  })
}

for (const history of Object.keys(HISTORIES)) {
  const count = IS_FULL_EXPLORATION ? 200 : SEEDS_PER_HISTORY
  t.test(history, async t => { await checkSeeds(t, count, '--history', history) })
}

t.test('--help prints the options', async t => {
  t.match(await simulate(bundlePath, '--help'), '--seeds <count>')
})

t.test('the same seed produces the same trace', async t => {
  const [first, second] = await Promise.all([simulate(bundlePath, '--seed', '7'), simulate(bundlePath, '--seed', '7')])
  t.match(first, /promote/)
  t.equal(second, first)
})
