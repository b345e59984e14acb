/**
 * Runs every operation in every state, on real processes. docs/testing.md describes the checks. Requires root,
 * iproute2, curl, git and Go.
 *
 * TEST_SELECTION lists cells as `STATE/OPERATION`, in which either part can be `all`.
 *
 * PAIRS_JOBS cells run at once, by default two for each core. Each logs its commands in coverage/pairs/.
 */
import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { errorMessage } from '../../src/lib/errors.ts'
import { ADVICE } from '../tools/pairs/advice.ts'
import { runCell } from '../tools/pairs/cell.ts'
import { OPERATIONS } from '../tools/pairs/operations.ts'
import { Operator } from '../tools/pairs/operator.ts'
import { installPrograms } from '../tools/pairs/programs.ts'
import { Site } from '../tools/pairs/site.ts'
import type { Snapshot } from '../tools/pairs/site.ts'
import { prepare, STATES } from '../tools/pairs/states.ts'
import type { State } from '../tools/pairs/states.ts'
import { REPO_ROOT } from '../support/executable.ts'
import { temporaryDirectory } from '../support/server.ts'

const LOG_DIR = join(REPO_ROOT, 'coverage', 'pairs')
/** More would mean that the table has silently stopped testing something. */
const INAPPLICABLE_CELL_COUNT = 4
const selection = (process.env['TEST_SELECTION'] ?? 'all/all').split(' ').map(cell => cell.split('/'))
for (const [state = '', operation = 'all'] of selection) {
  requireName(state, STATES)
  requireName(operation, OPERATIONS)
}

const programs = await installPrograms(t)
const snapshotsDir = await temporaryDirectory(t)
mkdirSync(LOG_DIR, { recursive: true })
// A cell spends most of its time waiting.
t.jobs = Number(process.env['PAIRS_JOBS'] ?? 2 * availableParallelism())

const cells: Array<Promise<unknown>> = []
const skipped: string[] = []
for (const [stateName, state] of Object.entries<State>(STATES)) {
  let snapshot: Promise<Snapshot> | undefined
  for (const [operationName, operation] of Object.entries(OPERATIONS)) {
    if (!isSelected(stateName, operationName)) continue
    cells.push(t.test(`${stateName}/${operationName}`, async t => {
      snapshot ??= withOperator(stateName, async operator => {
        await prepare(operator, state)
        mkdirSync(join(snapshotsDir, stateName))
        return operator.site.save(join(snapshotsDir, stateName))
      })
      const prepared = await snapshot
      const name = `${stateName}.${operationName}`
      const reason = await withOperator(name, async operator => runCell(operator, prepared, operation))
      if (reason === undefined) {
        t.pass('the audit finds every promise kept')
        return
      }
      skipped.push(t.name)
      t.plan(0, `does not apply: ${reason}`)
    }))
  }
}

void t.test('only the known number of cells do not apply', async t => {
  await Promise.all(cells)
  const isWholeTable = cells.length === Object.keys(STATES).length * Object.keys(OPERATIONS).length
  const names = `skipped: ${skipped.join(', ')}`
  if (isWholeTable) t.equal(skipped.length, INAPPLICABLE_CELL_COUNT, names)
  else t.ok(skipped.length <= INAPPLICABLE_CELL_COUNT, names)
})

function requireName (name: string, table: object): void {
  const names = [...Object.keys(table), 'all']
  if (!names.includes(name)) throw new Error(`unknown name ${name}. Choose from: ${names.join(', ')}`)
}

function isSelected (stateName: string, operationName: string): boolean {
  return selection.some(([state, operation = 'all']) =>
    [stateName, 'all'].includes(String(state)) && [operationName, 'all'].includes(operation))
}

/** Runs work on empty hosts, and logs their commands to a file. */
async function withOperator<T> (name: string, work: (operator: Operator) => Promise<T>): Promise<T> {
  const path = join(LOG_DIR, `${name}.log`)
  const startMs = performance.now()
  const log = (line: string): void => {
    appendFileSync(path, `${((performance.now() - startMs) / 1_000).toFixed(1)} ${line}\n`)
  }
  writeFileSync(path, '')
  const cleanups: Array<() => unknown> = []
  try {
    const site = await Site.create({ teardown: cleanup => { cleanups.unshift(cleanup) } }, programs, log)
    const result = await work(new Operator(site, ADVICE))
    log('PASSED')
    return result
  } catch (error) {
    log(`FAILED: ${errorMessage(error)}`)
    throw new Error(`${errorMessage(error)}\nThe log is in ${path}`, { cause: error })
  } finally {
    for (const cleanup of cleanups) await cleanup()
  }
}
