import { cpSync, existsSync, lstatSync, mkdirSync, readFileSync, realpathSync, unlinkSync } from 'node:fs'
import { basename, join } from 'node:path'

/**
 * Makes `npm install --global git+URL` work, which npm 11 gets wrong for every package that has a build script.
 *
 * npm prepares its temporary clone with a nested `npm install`. That inherits the global mode, so it replaces the
 * package's new directory with a link to the clone. npm would unpack through that link, and then delete the clone.
 */
export function undoGlobalLink () {
  const { npm_config_global_prefix: prefix, npm_package_name: name, _PACOTE_NO_PREPARE_: nested } = process.env
  const clone = realpathSync('.')
  // The nested command still needs its link. `prepare` runs once more after it. `npm link` runs in a checkout.
  if (prefix === undefined || name === undefined || nested !== undefined) return
  if (!basename(clone).startsWith('git-clone')) return
  const target = join(prefix, 'lib', 'node_modules', name)
  const isLink = lstatSync(target, { throwIfNoEntry: false })?.isSymbolicLink() === true
  if (!isLink || !existsSync(target) || realpathSync(target) !== clone) return
  unlinkSync(target)
  mkdirSync(target)
  restoreDependencies(target)
}

/**
 * Copies the dependencies from the clone, because the link has replaced those that npm had unpacked. npm goes on to run
 * their install scripts, and fails if one is missing.
 * @param {string} target the package's directory
 */
function restoreDependencies (target) {
  /** @type {unknown} */
  const lockfile = JSON.parse(readFileSync('package-lock.json', 'utf8'))
  const { packages } = /** @type {{ packages: Record<string, { dev?: boolean }> }} */ (lockfile)
  for (const [path, { dev }] of Object.entries(packages)) {
    const isDependency = path !== '' && dev !== true && existsSync(path)
    if (isDependency) cpSync(path, join(target, path), { recursive: true, verbatimSymlinks: true })
  }
}
