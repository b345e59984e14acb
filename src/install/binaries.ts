/** Puts programs where services can run them. */
import { realpathSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { isSea } from 'node:sea'
import { ETCD_BINARY_VARIABLE, findEtcd } from '../etcd/process/binary.ts'
import { SELF_COMMAND } from '../lib/program.ts'
import { UsageError } from '../lib/errors.ts'
import { replaceFile } from './files.ts'

const PROGRAMS = '/usr/local/bin'
export const INSTALLED = `${PROGRAMS}/lockkeeper`

/** Where systemd finds etcd by itself. */
const ON_PATH = /^\/usr\/(local\/)?s?bin\/etcd$/
/** Services cannot read what is there: their units have ProtectHome and PrivateTmp. */
const HIDDEN = /^\/(home|root|tmp|var\/tmp|run\/user)\//

type Tell = (line: string) => void

export interface PlacedProgram {
  /** What starts it. */
  readonly command: readonly string[]
  /** Whether a service that runs has an older one. */
  readonly isNew: boolean
}

export async function placeProgram (tell: Tell): Promise<PlacedProgram> {
  if (isSea()) return { command: [INSTALLED], isNew: await place(process.execPath, INSTALLED, tell) }
  const hidden = SELF_COMMAND.find(part => part.startsWith('/') && HIDDEN.test(realpathSync(part)))
  // npm may have replaced its files.
  if (hidden === undefined) return { command: SELF_COMMAND, isNew: true }
  throw new UsageError(`a service cannot read ${realpathSync(hidden)}: run the executable instead ` +
    '(`npm run executable`)')
}

/**
 * @param before the one that the service was told to run so far
 * @returns the path of the etcd to run, unless systemd finds it by itself
 */
export async function placeEtcd (before: string | undefined, tell: Tell): Promise<string | undefined> {
  const found = await findEtcd({ env: { [ETCD_BINARY_VARIABLE]: before, ...process.env } })
  if (!found.ok) throw new UsageError(found.message)
  const { path } = found.etcd
  if (ON_PATH.test(path)) return undefined
  if (!HIDDEN.test(realpathSync(path))) return path
  await place(path, `${PROGRAMS}/etcd`, tell)
  return undefined
}

/** @returns whether it was not there yet */
async function place (file: string, target: string, tell: Tell): Promise<boolean> {
  const program = await readFile(file)
  const isThere = await readFile(target).then(old => old.equals(program), () => false)
  if (isThere && realpathSync(target) === target) return false
  await replaceFile(target, program, 0o755)
  tell(`copied ${file} to ${target}`)
  return true
}
