/**
 * Loads TypeScript in test processes: `node --import=./test/support/loader.mjs FILE`.
 *
 * Loading modules takes most of the time of a test file, because each import passes through tap's hooks, which on Node
 * 20 costs several messages between threads. Unlike tsx, these hooks bypass tap's where they can, and load TypeBox and
 * the Kubernetes client as bundles, because each consists of over 500 modules.
 */
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import module from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { isMainThread } from 'node:worker_threads'

const ROOT = join(import.meta.dirname, '..', '..')
const CACHE = join(ROOT, '.tap', 'compiled')
const BUNDLED_ENTRY = /\/node_modules\/(typebox\/build(\/schema)?|@kubernetes\/client-node\/dist)\/index\.m?js$/

/** @type {import('esbuild').BuildOptions} */
const TYPESCRIPT_OPTIONS = { sourcemap: 'inline', sourcesContent: false }
/** @type {import('esbuild').BuildOptions} */
const BUNDLE_OPTIONS = {
  bundle: true,
  platform: 'node',
  // Bundled CommonJS modules expect `require`.
  banner: { js: 'const require = process.getBuiltinModule("node:module").createRequire(import.meta.url);' }
}

/** Besides its source, the output for a module depends on these files. */
const toolchain = createHash('sha1')
for (const file of [import.meta.filename, join(ROOT, 'package-lock.json'), join(ROOT, 'tsconfig.json')]) {
  toolchain.update(readFileSync(file))
}

/**
 * Returns the JavaScript for a TypeScript file or a bundled package, from the cache if possible.
 * @param {string} path an absolute path
 */
export function compile (path) {
  const cached = join(CACHE, toolchain.copy().update(path).update(readFileSync(path)).digest('hex'))
  if (!existsSync(cached)) {
    /** @type {typeof import('esbuild')} */
    const esbuild = module.createRequire(import.meta.url)('esbuild')
    const options = path.endsWith('.ts') ? TYPESCRIPT_OPTIONS : BUNDLE_OPTIONS
    const { outputFiles } = esbuild.buildSync({
      ...options, entryPoints: [path], outfile: `${path}.js`, write: false, format: 'esm', target: 'node20'
    })
    mkdirSync(CACHE, { recursive: true })
    // Test files run concurrently, so an entry must appear atomically.
    writeFileSync(`${cached}.${process.pid}`, outputFiles[0]?.text ?? '')
    renameSync(`${cached}.${process.pid}`, cached)
  }
  return readFileSync(cached, 'utf8')
}

/** @type {import('node:module').ResolveHook} */
export function resolve (specifier, context, nextResolve) {
  const { parentURL = '', conditions } = context
  // t.mockImport loads ES modules again, but these packages share a registry of schemas.
  if (specifier.startsWith('@peculiar/')) return nextResolve(specifier, { ...context, parentURL: import.meta.url })
  // t.mockImport marks its modules with a query string, and must see their imports.
  const isPlainImport = /^file:[^?]*$/.test(parentURL) && [...conditions].includes('import')
  if (!isPlainImport || !/^\.\.?\/.*\.(ts|m?js)$/.test(specifier)) return nextResolve(specifier, context)
  return { url: new URL(specifier, parentURL).href, shortCircuit: true }
}

/** @type {import('node:module').LoadHook} */
export function load (url, context, nextLoad) {
  const path = url.startsWith('file:') ? fileURLToPath(url) : ''
  if (!path.endsWith('.ts') && !BUNDLED_ENTRY.test(path)) return nextLoad(url, context)
  return { format: 'module', source: compile(path), shortCircuit: true }
}

if (isMainThread) {
  // From this version, tap's hooks are synchronous. These must be of the same kind to run before them.
  const isSynchronous = process.versions.node.localeCompare('24.13.1', 'en', { numeric: true }) >= 0
  // @ts-expect-error The type declarations are those of Node 20.
  if (isSynchronous) module.registerHooks({ resolve, load })
  else module.register(import.meta.url)
}
