/**
 * Stryker plugins for `npm run mutate` (see docs/testing.md). Stryker's tap runner starts a process per mutant and test
 * file, which would take hours. This runner bundles each file once, and evaluates the bundle again for each mutant.
 *
 * MUTATE_SEEDS limits the simulation's seeds per mutant. MUTATE_UNIT=0 skips the unit tests.
 */
import { readdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { resolve } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { compileFunction } from 'node:vm'
import { buildSync, transformSync } from 'esbuild'
import fc from 'fast-check'
import type { runSeed } from '../sim/run.ts'
import { Test } from './tap.ts'

const UNIT_DIR = 'test/unit'
const SIMULATION = 'test/tools/sim/run.ts'
const IMPORT_STATEMENT = /^import [^;]*;$/gm
/** The other tests there exercise the code around the rules, and would make each survivor several times slower. */
const UNIT_TESTS = [
  /^admission\/(?:rules\/.*|cleanup|host-proof|state\/queue)\.test\.ts$/,
  /^(?!tools\/).*rules\.test\.ts$/,
  /^server\/k0s\/identity\.test\.ts$/,
  /^member\/(?:certificates\/ca-renewal|etcd\/consistency|fencing\/evidence|join\/decide)\.test\.ts$/
]
/** These tests wait for real I/O or timers. The others use virtual time. */
const REAL_TIME_TESTS = /ca-renewal|consistency|rotation\/rules/
const MAX_PROPERTY_RUNS = 300
const DEADLOCK = 'deadlock'
const SEEDS_PER_MUTANT = Number(process.env['MUTATE_SEEDS'] ?? 20)
const SEEDS = SEEDS_PER_MUTANT === 0 ? [] : Array.from({ length: 300 }, (_, index) => String(index + 1))

/** The global through which the instrumented code reads the active mutant and reports coverage. */
interface Instrumentation {
  activeMutant?: string
  currentTestId?: string
  mutantCoverage?: unknown
  /** How often the active mutant has run. The instrumented code throws above `hitLimit`, which ends infinite loops. */
  hitCount?: number
  hitLimit?: number
}
const stryker = (globalThis as { __stryker__?: Instrumentation }).__stryker__ ??= {}

/** A fixed seed makes the score reproducible, and shrinking a counterexample would only waste time. */
const fastCheck = {
  ...fc,
  assert (property: fc.IProperty<unknown>, { numRuns = 100 } = {}): void {
    fc.assert(property, { numRuns: Math.min(numRuns, MAX_PROPERTY_RUNS), seed: 1, endOnFailure: true })
  }
}

/** Bundles a module with our code that it imports. */
function bundle (file: string, format: 'cjs' | 'esm', inject: string[] = []): string {
  const { outputFiles: [output] } = buildSync({
    // esbuild was imported before Stryker entered its sandbox, so the default would bundle the unmutated sources.
    absWorkingDir: process.cwd(),
    entryPoints: [file], inject, bundle: true, packages: 'external', platform: 'node', format, write: false,
    // The status page locates its assets when it is imported.
    define: { 'import.meta.url': JSON.stringify(pathToFileURL('src/api/page/').href) }
  })
  return output!.text
}

/** Returns a function that evaluates a CommonJS bundle afresh, so no state outlives a mutant. */
function compile (file: string, code: string): (t?: Test) => unknown {
  const evaluate = compileFunction(code, ['module', 'require']) as (module: object, require: unknown) => void
  const require = createRequire(resolve(file))
  return t => {
    const module = { exports: {} }
    const standIns: Record<string, unknown> = { 'tap': t, 'fast-check': fastCheck }
    evaluate(module, (name: string) => standIns[name] ?? require(name) as unknown)
    return module.exports
  }
}

/** Compiles a test file. CommonJS has no top-level await, so all but the bundle's imports becomes an async function. */
function compileTest (file: string): (t: Test) => Promise<void> {
  const source = bundle(file, 'esm')
  const imports = source.match(IMPORT_STATEMENT)?.join('\n') ?? ''
  const wrapped = `${imports}\nexport async function run () {\n${source.replace(IMPORT_STATEMENT, '')}}`
  const load = compile(file, transformSync(wrapped, { format: 'cjs', sourcefile: 'test.mjs' }).code)
  return async t => (load(t) as { run: () => Promise<void> }).run()
}

/** Implements Stryker's TestRunner. A test is either a unit test file or a seed, and both have per-test coverage. */
function createRunner (): object {
  const files = process.env['MUTATE_UNIT'] === '0' ? [] : readdirSync(UNIT_DIR, { recursive: true, encoding: 'utf8' })
  const selected = files.filter(file => UNIT_TESTS.some(pattern => pattern.test(file)))
  const units = new Map(selected.map(file => [file, compileTest(`${UNIT_DIR}/${file}`)]))
  const loadSimulation = compile(SIMULATION, bundle(SIMULATION, 'cjs', ['test/tools/sim/abort.ts']))
  let simulation: { runSeed: typeof runSeed } | undefined
  let backgroundError: string | undefined
  process.on('unhandledRejection', error => { backgroundError = String(error) })

  /** Returns the failure, if any. */
  async function runTest (id: string): Promise<string | undefined> {
    backgroundError = undefined
    stryker.hitCount = 0
    const unit = units.get(id)
    const run = async (): Promise<string | undefined> => {
      if (unit !== undefined) return new Test().run(unit).then(() => undefined)
      simulation ??= loadSimulation() as NonNullable<typeof simulation>
      const { violations: [violation] } = await simulation.runSeed(Number(id))
      return violation && `[${violation.invariant}] ${violation.message}`
    }
    // In virtual time, an idle event loop means a deadlock. Unlike a timeout, this ignores CPU load.
    const start = performance.eventLoopUtilization()
    let timer: NodeJS.Timeout | undefined
    const deadlock = new Promise<string>(resolve => {
      if (REAL_TIME_TESTS.test(id)) return
      timer = setInterval(() => { if (performance.eventLoopUtilization(start).idle > 500) resolve(DEADLOCK) }, 500)
    })
    const failure = await Promise.race([run().catch(String), deadlock])
    clearInterval(timer)
    await setImmediate()
    return failure ?? backgroundError
  }

  return {
    capabilities: () => ({ reloadEnvironment: true }),
    async dryRun () {
      // Stryker runs every test for a mutant that is reached outside any test, as the constants are here.
      if (SEEDS.length > 0) simulation = loadSimulation() as typeof simulation
      const tests = []
      for (const id of [...units.keys(), ...SEEDS]) {
        stryker.currentTestId = id
        const startedAtMs = performance.now()
        const failureMessage = await runTest(id)
        const status = failureMessage === undefined ? 0 : 1
        tests.push({ id, name: id, status, failureMessage, timeSpentMs: performance.now() - startedAtMs })
      }
      delete stryker.currentTestId
      return { status: 'complete', tests, mutantCoverage: stryker.mutantCoverage }
    },
    async mutantRun (options: MutantRunOptions) {
      const { activeMutant, hitLimit = Infinity, testFilter = [...units.keys(), ...SEEDS] } = options
      Object.assign(stryker, { activeMutant: activeMutant.id, hitLimit })
      simulation = undefined
      const ids = [
        ...testFilter.filter(id => units.has(id)).sort((a, b) => rank(a, activeMutant) - rank(b, activeMutant)),
        ...testFilter.filter(id => !units.has(id)).slice(0, SEEDS_PER_MUTANT)
      ]
      for (const [index, id] of ids.entries()) {
        const failureMessage = await runTest(id)
        if (stryker.hitCount! > hitLimit) return { status: 'timeout', reason: `hit limit of ${hitLimit} reached` }
        if (failureMessage === DEADLOCK) return { status: 'timeout', reason: DEADLOCK }
        if (failureMessage === undefined) continue
        return { status: 'killed', killedBy: [id], failureMessage, nrOfTests: index + 1 }
      }
      return { status: 'survived', nrOfTests: ids.length }
    }
  }
}
createRunner.inject = [] as const

/** The mutated module's own tests are the most likely to fail, and those of the other rules are the fastest. */
function rank (testFile: string, { fileName }: MutantRunOptions['activeMutant']): number {
  const isOwn = fileName.endsWith(testFile.replace('.test.ts', '.ts'))
  return Number(!isOwn) + Number(!testFile.includes('/rules'))
}

interface MutantRunOptions {
  readonly activeMutant: { readonly id: string, readonly fileName: string }
  /**
   * 100 times as many executions as the unmutated code had in all tests together. It is applied to each test
   * separately, so code that merely runs often cannot reach it.
   */
  readonly hitLimit?: number
  /** The tests that reach the mutant. */
  readonly testFilter?: readonly string[]
}

interface SyntaxNode { type: string, value?: unknown, quasis?: Array<{ value: { raw: string } }> }

/** Excludes message text. In the rules, no other string contains a space. */
function shouldIgnore ({ node }: { node: SyntaxNode }): string | undefined {
  const text = node.type === 'StringLiteral' ? String(node.value) : node.quasis?.map(({ value }) => value.raw).join('')
  return text?.includes(' ') === true ? 'message text' : undefined
}

export const strykerPlugins = [
  { kind: 'TestRunner', name: 'bundled', factory: createRunner },
  { kind: 'Ignore', name: 'prose', value: { shouldIgnore } }
]
