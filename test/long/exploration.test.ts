/** Runs the simulation and the explorers in full. `npm run test:all` runs a fixed sample of each. */
import t from 'tap'

const env = { ...process.env, TEST_EXPLORATION: 'full' }

const explorers = ['recovery', 'rollout', 'election'].map(name => `test/tools/explorer/${name}.test.ts`)

for (const file of ['test/tools/sim/seeds.test.ts', ...explorers]) {
  t.spawn(process.execPath, [...process.execArgv, file], { env, timeout: 1_200_000 }, file)
}
