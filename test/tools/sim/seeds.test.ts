import t from 'tap'
import { IS_FULL_EXPLORATION } from '../exploration.ts'
import { buildSimulation, simulate } from './build.ts'
import { checkSeeds, SAMPLE_SEEDS } from './check-seeds.ts'
import { DIRECTED_SCENARIOS } from './directed.ts'
import { HISTORIES, SEEDS_PER_HISTORY } from './histories.ts'

const bundlePath = await buildSimulation('test')

if (IS_FULL_EXPLORATION) {
  t.test('all invariants hold and every rule fires in 225 random and 75 directed runs', async t => {
    const output = await checkSeeds(t, bundlePath, 300)
    t.match(output, /^[1-9]\d{2,} of \d+ rules fired/m, 'the rules were found')
    t.same(output.match(/^uncovered: .*/gm) ?? [], [], 'add a scenario to directed.ts for each uncovered rule')
  })
} else {
  t.test('all invariants hold up to seed 30, and in one run of each directed scenario', async t => {
    await checkSeeds(t, bundlePath, 30 - SAMPLE_SEEDS, '--from', String(SAMPLE_SEEDS + 1))
    await checkSeeds(t, bundlePath, Object.keys(DIRECTED_SCENARIOS).length, '--directed')
  })
}

for (const history of Object.keys(HISTORIES)) {
  const count = IS_FULL_EXPLORATION ? 200 : SEEDS_PER_HISTORY
  t.test(history, async t => { await checkSeeds(t, bundlePath, count, '--history', history) })
}

t.test('--help prints the options', async t => {
  t.match(await simulate(bundlePath, '--help'), '--seeds <count>')
})

t.test('the same seed produces the same trace', async t => {
  const [first, second] = await Promise.all([simulate(bundlePath, '--seed', '7'), simulate(bundlePath, '--seed', '7')])
  t.match(first, /promote/)
  t.equal(second, first)
})
