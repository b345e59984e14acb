/** The short sample of the simulation in `npm test`. seeds.test.ts goes on from here. */
import t from 'tap'
import { buildSimulation } from './build.ts'
import { checkSeeds, SAMPLE_SEEDS } from './check-seeds.ts'

t.test(`all invariants hold in the first ${SAMPLE_SEEDS} seeds`, async t => {
  await checkSeeds(t, await buildSimulation('sample'), SAMPLE_SEEDS)
})
