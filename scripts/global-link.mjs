import { cpSync, existsSync, lstatSync, mkdirSync, readFileSync, realpathSync, unlinkSync } from 'node:fs'
import { basename, join } from 'node:path'

/**
 * Returns the package's directory in a global installation, if npm has replaced it with a link to this clone.
 *
 * npm 11 gets `npm install --global git+URL` wrong for every package that has a build script. It prepares its temporary
 * clone with a nested `npm install`. That inherits the global mode, so it replaces the package's new directory with a
 * link to the clone. npm would unpack through that link, and then delete the clone.
 */
export function findGlobalLink () {
  const { npm_config_global_prefix: prefix, npm_package_name: name } = process.env
  const clone = realpathSync('.')
  // `npm link` runs in a checkout.
  if (prefix === undefined || name === undefined || !basename(clone).startsWith('git-clone')) return undefined
  const target = join(prefix, 'lib', 'node_modules', name)
  const isLink = lstatSync(target, { throwIfNoEntry: false })?.isSymbolicLink() === true
  return isLink && existsSync(target) && realpathSync(target) === clone ? target : undefined
}

/**
 * Replaces the link with an empty directory. Until then, npm may be unpacking dependencies into the clone.
 * @param {string} target the package's directory
 */
export function undoGlobalLink (target) {
  unlinkSync(target)
  mkdirSync(target)
}

/**
 * Copies the dependencies from the clone, because the link has replaced those that npm had unpacked. npm goes on to run
 * their install scripts, and fails if one is missing.
 * @param {string} target the package's directory
 */
export function restoreDependencies (target) {
  /** @type {unknown} */
  const lockfile = JSON.parse(readFileSync('package-lock.json', 'utf8'))
  const { packages } = /** @type {{ packages: Record<string, { dev?: boolean }> }} */ (lockfile)
  for (const [path, { dev }] of Object.entries(packages)) {
    const isDependency = path !== '' && dev !== true && existsSync(path)
    if (isDependency) cpSync(path, join(target, path), { recursive: true, verbatimSymlinks: true })
  }
}
