/**
 * Prepares a checkout: installs packages, builds the bundle and downloads etcd. npm runs this before `npm start` and
 * `npm test`. It needs only Node and npm, and prints nothing if everything is up to date.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, statSync, symlinkSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

process.chdir(fileURLToPath(new URL('..', import.meta.url)))

const event = process.env['npm_lifecycle_event']
/** These scripts only build, so they work without etcd. */
const isBuildOnly = event === 'preexecutable' || event === 'prebundle' || event === 'prepack'
if (process.platform !== 'linux' && !isBuildOnly) {
  console.error('setup: Lockkeeper needs Linux. On this system, use Docker Compose; see "Install" in README.md')
  process.exit(1)
}

/** npm writes this file last, so it is missing after an interrupted installation. */
const installed = statSync('node_modules/.package-lock.json', { throwIfNoEntry: false })
if (installed === undefined || installed.mtimeMs < statSync('package-lock.json').mtimeMs) {
  console.error('setup: Installing packages (npm ci)')
  // All output goes to stderr: stdout belongs to the program that npm starts next.
  const { status, error } = spawnSync('npm', ['ci', '--include=dev', '--loglevel=error'], { stdio: ['ignore', 2, 2] })
  if (error !== undefined) console.error(`setup: cannot run npm: ${error.message}`)
  if (status !== 0) process.exit(1)
}

const { register } = await import('tsx/esm/api')
register()
const { bundle } = await import('./bundle.ts')
await bundle()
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
