import { existsSync, lstatSync, mkdirSync, realpathSync, unlinkSync } from 'node:fs'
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
}
