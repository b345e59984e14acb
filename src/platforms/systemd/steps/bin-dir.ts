/** Chooses the directory for Lockkeeper's executable, and for an etcd that the installer provides. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { findPathOwner } from '../../../lib/path-owner.ts'
import { findExistingAncestor } from '../../../member/storage/disk.ts'
import { isHiddenFromServices } from '../preflight/access.ts'
import { runSystemTool } from '../systemctl.ts'
import { BIN_DIR_FILE } from '../units.ts'
import { ensureAbsent, ensureFile, isReadOnly } from './files.ts'

/** It is on systemd's default PATH. */
export const DEFAULT_BIN_DIR = '/usr/local/bin'
/** Where systems with a read-only /usr, such as Flatcar, keep programs. */
const FALLBACK_BIN_DIR = '/opt/bin'

/** Returns the directory that an earlier install has chosen. */
export async function readInstalledBinDir (): Promise<string | undefined> {
  return (await readFile(BIN_DIR_FILE, 'utf8').catch(ignoreNotFound))?.trim()
}

/** Lists the directories in which an earlier install may have put programs, even if it did not get to record that. */
export async function listBinDirs (): Promise<string[]> {
  return [...new Set([await readInstalledBinDir() ?? DEFAULT_BIN_DIR, DEFAULT_BIN_DIR, FALLBACK_BIN_DIR])]
}

/**
 * Returns the directory for programs, which need not exist yet.
 * @param requested the value of --bin-dir
 * @throws UsageError if the services could not safely run a program from it
 */
export async function chooseBinDir (requested: string | undefined): Promise<string> {
  const automatic = await isReadOnly(DEFAULT_BIN_DIR) ? FALLBACK_BIN_DIR : DEFAULT_BIN_DIR
  const binDir = requested ?? await readInstalledBinDir() ?? automatic
  const problem = await findProblem(binDir)
  if (problem === undefined) return binDir
  throw new UsageError(`cannot install programs in ${binDir}: ${problem}`,
    { code: 'BinDirUnusable', hint: 'Choose another directory with --bin-dir' })
}

async function findProblem (binDir: string): Promise<string | undefined> {
  // The path goes into PATH and into shell code in the units.
  if (!/^\/[\w./+-]+$/.test(binDir)) return 'its path has characters other than letters, digits and . / + - _'
  if (isHiddenFromServices(binDir)) return 'systemd hides it from the services'
  if (/^\/(run|dev)(\/|$)/.test(binDir)) return 'it does not survive a reboot'
  // Root already trusts the default directory, which older Debian releases share with the group `staff`.
  const isTrusted = binDir === DEFAULT_BIN_DIR || findPathOwner(join(binDir, 'lockkeeper')).kind === 'root'
  if (!isTrusted) return 'another user can modify it'
  const target = findExistingAncestor(binDir)
  const mounts = await runSystemTool('findmnt', '--noheadings', '--output=OPTIONS', `--target=${target}`)
  // The last of several mounts at one path is in effect.
  const options = mounts.split('\n').at(-1)?.split(',') ?? []
  return options.includes('noexec') ? 'its file system is mounted with noexec' : undefined
}

/**
 * Plans to put a program into the directory.
 * @throws UsageError if that is necessary, but impossible
 */
export async function ensureProgram (binDir: string, name: string, content: Buffer): Promise<Step[]> {
  return ensureFile(join(binDir, name), content, 0o755).catch((error: unknown) => {
    if (!(error instanceof UsageError)) throw error
    const hint = `${error.parts.hint ?? 'Fix that'}, or choose another directory with --bin-dir`
    throw new UsageError(error.parts, { code: error.code, hint })
  })
}

/** Plans to remember the directory, or to forget it. */
export async function recordBinDir (binDir: string | undefined): Promise<Step[]> {
  return binDir === undefined ? ensureAbsent(BIN_DIR_FILE) : ensureFile(BIN_DIR_FILE, `${binDir}\n`, 0o644)
}
