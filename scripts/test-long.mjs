/**
 * `npm run test:long [SUITE…]` runs the tests that are slow or need root, Docker or a browser. A suite is a file or
 * directory in test/long/. `SUITE/NAME` selects one file of a directory, and `pairs/STATE/OPERATION` one cell.
 * Without arguments, all suites run sequentially.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, readdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** `pairs` is one file, and takes more than three hours on two cores. */
const FILE_TIMEOUT_SECONDS = 6 * 3_600

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const entries = readdirSync(join(root, 'test', 'long'), { withFileTypes: true })
  .filter(({ name }) => name !== 'support')
const suites = new Map(entries.map(entry => entry.isDirectory()
  ? [entry.name, `test/long/${entry.name}/*.test.ts`]
  : [entry.name.replace(/\.test\.ts$/, ''), `test/long/${entry.name}`]))

/** @param {string} name */
function findTests (name) {
  const file = `test/long/${name}.test.ts`
  return existsSync(join(root, file)) ? file : suites.get(name)
}

const CELL_PREFIX = 'pairs/'
const names = process.argv.slice(2)
// The cells run together, so that each state is prepared once.
const cells = names.filter(name => name.startsWith(CELL_PREFIX)).map(name => name.slice(CELL_PREFIX.length))
const requested = [...new Set(names.map(name => name.startsWith(CELL_PREFIX) ? 'pairs' : name))]
const env = cells.length === 0 ? process.env : { ...process.env, TEST_SELECTION: cells.join(' ') }
const unknown = requested.find(name => findTests(name) === undefined)
if (unknown !== undefined) {
  console.error(`unknown suite ${unknown}. Available suites: ${[...suites.keys()].join(', ')}`)
  process.exit(2)
}
/** @type {string[]} */
const failed = []
for (const name of requested.length > 0 ? requested : suites.keys()) {
  console.log(`\n=== ${name}`)
  const args = ['tap', `--timeout=${FILE_TIMEOUT_SECONDS}`, '--jobs=1', findTests(name) ?? '']
  const { status } = spawnSync('npx', args, { cwd: root, env, stdio: 'inherit' })
  if (status !== 0) failed.push(name)
}
if (failed.length > 0) console.error(`\nfailed: ${failed.join(', ')}`)
process.exit(failed.length > 0 ? 1 : 0)
