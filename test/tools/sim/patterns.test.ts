/**
 * The simulation finds rules and injects bugs by matching the source. These tests run no simulation, and name the
 * pattern to update after a rename.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { REASONS } from '../../../src/lib/reasons.ts'
import { BUGS } from './bugs.ts'
import { applyMutation } from './build.ts'
import { DECISION_TYPES, listFunctions, REPORTING_FUNCTIONS } from './instrument.ts'
import { EXCLUSIONS } from './rule-counts.ts'

const ROOT = join(import.meta.dirname, '..', '..', '..')
const ADMISSION_DIR = join(ROOT, 'src', 'admission')

const functions = readdirSync(ADMISSION_DIR, { recursive: true, encoding: 'utf8' })
  .filter(file => file.endsWith('.ts'))
  .map(file => join(ADMISSION_DIR, file))
  .flatMap(path => listFunctions(path, readFileSync(path, 'utf8')))

t.test('every injected bug applies to the source', async t => {
  for (const [bug, mutations] of Object.entries(BUGS)) {
    for (const mutation of mutations) {
      t.doesNotThrow(() => applyMutation(readFileSync(join(ROOT, mutation.file), 'utf8'), mutation), bug)
    }
  }
})

t.test('every pattern in instrument.ts matches a function', async t => {
  for (const pattern of DECISION_TYPES) {
    t.ok(functions.some(({ returnType, rules }) => pattern.test(returnType) && rules.length > 0),
      `a decision function returns ${String(pattern)}; if not, update DECISION_TYPES`)
  }
  for (const pattern of REPORTING_FUNCTIONS) {
    t.ok(functions.some(({ name }) => pattern.test(name)),
      `a function is named ${String(pattern)}; if not, update REPORTING_FUNCTIONS`)
  }
})

t.test('every exclusion in rule-counts.ts matches a rule', async t => {
  const ruleNames = functions.flatMap(({ rules }) => rules.map(({ name }) => name))
  const names = [...ruleNames, ...Object.keys(REASONS).map(reason => `response: ${reason}`)]
  for (const prefix of Object.keys(EXCLUSIONS)) {
    t.ok(names.some(name => name.startsWith(prefix)), `a rule starts with "${prefix}"; if not, update EXCLUSIONS`)
  }
})
