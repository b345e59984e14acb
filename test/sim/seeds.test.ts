import t from 'tap'
import { buildSimulation, findViolations, simulate } from './build.ts'

const bundlePath = await buildSimulation('test')

t.test('all invariants hold and every rule fires in 225 random and 75 directed runs', async t => {
  const output = await simulate(bundlePath, '--seeds', '300')
  t.match(output, /^300 seeds/m)
  t.same(findViolations(output), [])
  t.match(output, /^[1-9]\d{2,} of \d+ rules fired/m, 'the rules were found')
  t.same(output.match(/^uncovered: .*/gm) ?? [], [], 'add a scenario to directed.ts for each uncovered rule')
})

t.test('the same seed produces the same trace', async t => {
  const [first, second] = await Promise.all([simulate(bundlePath, '--seed', '7'), simulate(bundlePath, '--seed', '7')])
  t.match(first, /promote/)
  t.equal(second, first)
})
