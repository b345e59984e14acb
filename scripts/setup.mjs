/**
 * Prepares a checkout: installs packages, builds the bundle and downloads etcd. npm runs this before `npm start` and
 * `npm test`. It needs only Node and npm, and prints nothing if everything is up to date.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, statSync, symlinkSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { findGlobalLink, restoreDependencies, undoGlobalLink } from './global-link.mjs'

process.chdir(fileURLToPath(new URL('..', import.meta.url)))

const event = process.env['npm_lifecycle_event'] ?? ''
/** These scripts only build, so they work without etcd. */
const isBuildOnly = ['preexecutable', 'prebundle', 'prepack', 'prepare'].includes(event)
/** The others need only the command, and start sooner without the library. */
const needsLibrary = ['build', 'prepack', 'prepare'].includes(event)
if (process.platform !== 'linux' && !isBuildOnly) {
  console.error('setup: Lockkeeper needs Linux. On this system, use Docker Compose; see docs/tour.md')
  process.exit(1)
}

const globalLink = event === 'prepare' ? findGlobalLink() : undefined
if (globalLink !== undefined) {
  // The nested `npm install` still needs its link. `prepare` runs once more after it.
  if (process.env['_PACOTE_NO_PREPARE_'] !== undefined) process.exit(0)
  undoGlobalLink(globalLink)
}

/** npm writes this file last, so it is missing after an interrupted installation. */
const installed = statSync('node_modules/.package-lock.json', { throwIfNoEntry: false })
if (installed === undefined || installed.mtimeMs < statSync('package-lock.json').mtimeMs) {
  console.error('setup: Installing packages (npm ci)')
  // `prepare` would run this script again, and no dependency needs its own. A global installation passes on its mode.
  const args = ['ci', '--include=dev', '--ignore-scripts', '--no-global', '--location=project', '--loglevel=error']
  // All output goes to stderr: stdout belongs to the program that npm starts next.
  const { status, error } = spawnSync('npm', args, { stdio: ['ignore', 2, 2] })
  if (error !== undefined) console.error(`setup: cannot run npm: ${error.message}`)
  if (status !== 0) process.exit(1)
}
if (globalLink !== undefined) restoreDependencies(globalLink)

const { register } = await import('tsx/esm/api')
register()
const { bundle } = await import('./bundle.ts')
await bundle()
if (needsLibrary) await (await import('./library.ts')).bundleLibrary()
// For `npx lockkeeper`: npm links the commands of the dependencies, but not the project's own.
if (!existsSync('node_modules/.bin/lockkeeper')) symlinkSync('../../dist/lockkeeper.js', 'node_modules/.bin/lockkeeper')

const { findEtcd } = await import('../src/member/etcd/binary.ts')
const { ETCD_BINARY_VARIABLE } = await import('../src/member/state/env-file.ts')
const found = await findEtcd()
if (!found.ok && !isBuildOnly) {
  // Never substitute a download for an explicitly configured binary.
  const isConfigured = (process.env[ETCD_BINARY_VARIABLE] ?? '') !== ''
  const { fetchEtcd } = await import('./fetch-etcd.ts')
  if (isConfigured || !await fetchEtcd()) {
    console.error(`setup: ${found.message}`)
    process.exit(1)
  }
}
