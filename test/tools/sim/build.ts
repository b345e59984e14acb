/** Builds and runs the simulation as a bundle. tsx would halve its speed by naming each closure at run time. */
import { execFile } from 'node:child_process'
import { readdir, readFile } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { instrumentRules } from './instrument.ts'

const root = fileURLToPath(new URL('../../..', import.meta.url))
const RULES_DIR = 'src/admission/rules/'

/** A text replacement that injects a bug into the bundled source. */
export interface Mutation {
  /** Relative to the project root. */
  readonly file: string
  /** Must occur exactly once in the file. A regular expression must not have capturing groups. */
  readonly from: string | RegExp
  readonly to: string
}

/**
 * Bundles the simulation with the given mutations applied, and returns the path of the bundle.
 *
 * @param name the base name of the bundle; an existing bundle with this name is overwritten
 * @throws Error if a mutation does not apply exactly once
 */
export async function buildSimulation (name: string, mutations: readonly Mutation[] = []): Promise<string> {
  // The bundle lives under node_modules so that its package imports resolve.
  const outfile = join(root, 'node_modules', '.cache', 'lockkeeper', `${name}.mjs`)
  const loadedFiles = new Set<string>()
  // Import every file of rules, so that one which the simulation does not use is reported as uncovered.
  const imports = [...(await readdir(join(root, RULES_DIR))).map(file => RULES_DIR + file), 'test/tools/sim/main.ts']
  await build({
    stdin: { contents: imports.map(file => `import './${file}'`).join('\n'), resolveDir: root },
    outfile,
    inject: [join(root, 'test', 'tools', 'sim', 'abort.ts')],
    bundle: true,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    logLevel: 'error',
    plugins: [{
      name: 'mutations',
      setup (bundle) {
        bundle.onLoad({ filter: /\/src\/.*\.ts$/ }, async ({ path }) => {
          const file = relative(root, path)
          loadedFiles.add(file)
          const source = await readFile(path, 'utf8')
          const contents = mutations.filter(mutation => mutation.file === file).reduce(applyMutation, source)
          const usesRules = file.startsWith('src/admission/')
          return { contents: usesRules ? instrumentRules(path, contents) : contents, loader: 'ts' }
        })
      }
    }]
  })
  const unapplied = mutations.find(({ file }) => !loadedFiles.has(file))
  if (unapplied !== undefined) throw new Error(`cannot mutate ${unapplied.file}: the simulation does not import it`)
  return outfile
}

/** @throws Error if the mutation does not apply exactly once */
export function applyMutation (source: string, { file, from, to }: Mutation): string {
  const matches = source.split(from).length - 1
  if (matches !== 1) {
    throw new Error(`cannot mutate ${file}: ${matches} matches for ${String(from)}. Update test/tools/sim/bugs.ts`)
  }
  return source.replace(from, () => to)
}

/**
 * Runs a simulation bundle and returns its stdout, which includes any invariant violations.
 *
 * @throws Error if the process fails without reporting a violation
 */
export async function simulate (bundlePath: string, ...args: readonly string[]): Promise<string> {
  // tap injects NODE_OPTIONS to track every promise in its child processes, even if `env` overrides the variable.
  const command = ['NODE_OPTIONS=', process.execPath, bundlePath, ...args]
  return new Promise((resolve, reject) => {
    execFile('/usr/bin/env', command, { maxBuffer: 2 ** 26 }, (error, stdout) => {
      if (error === null || findViolations(stdout).length > 0) resolve(stdout)
      else reject(new Error(`the simulation crashed: ${error.message}`, { cause: error }))
    })
  })
}

/** Extracts the reported invariant violations from the simulation's output. */
export function findViolations (output: string): string[] {
  return output.match(/violation: .*/g) ?? []
}
