/** Removes the temporary files and rollback copies of an interrupted installer. They may hold a token. */
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import * as durable from '../../../lib/durable.ts'
import { UNIT_DIR } from '../../../lib/unit-file.ts'
import { GUARD_DIR } from '../../../server/k0s/record.ts'
import { CONFIG_DIR } from '../units.ts'
import { listBinDirs } from './bin-dir.ts'
import { isReadOnly, isRollbackCopy } from './files.ts'

/** Lists the directories in which the installer replaces and removes files. */
export async function listInstallerDirs (): Promise<string[]> {
  const unitSubdirs = (await listNames(UNIT_DIR)).filter(name => /\.(d|wants)$/.test(name))
  const unitDirs = [UNIT_DIR, ...unitSubdirs.map(name => join(UNIT_DIR, name))]
  return [CONFIG_DIR, GUARD_DIR, ...unitDirs, ...await listBinDirs()]
}

/** Plans to remove the leftovers once the command has succeeded. Until then, an operator may need an old version. */
export async function planLeftoverRemoval (directories: readonly string[]): Promise<Step[]> {
  const paths = (await Promise.all(directories.map(listLeftovers))).flat()
  return paths.map(path => applyStep(`remove the leftover ${path}`, async ({ onCommit }) => {
    onCommit(async () => durable.removeTree(path))
  }))
}

/** Removes the leftovers now, including this command's own rollback copies. One that remains is not a failure. */
export async function removeLeftovers (): Promise<void> {
  const directories = await listInstallerDirs().catch(() => [])
  const paths = (await Promise.all(directories.map(listLeftovers))).flat()
  await Promise.allSettled(paths.map(async path => durable.removeTree(path)))
}

async function listLeftovers (directory: string): Promise<string[]> {
  if (await isReadOnly(directory)) return []
  const names = (await listNames(directory)).filter(name => durable.isTempFile(name) || isRollbackCopy(name))
  return names.map(name => join(directory, name))
}

/** A directory that cannot be read is for the command's own checks to report. */
async function listNames (directory: string): Promise<string[]> {
  return readdir(directory).catch(() => [])
}
