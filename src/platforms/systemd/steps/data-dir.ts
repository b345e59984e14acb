/**
 * Locates and prepares a service's data directory. A custom directory is linked from the default path, so that other
 * commands, and the guard against bootstrapping next to an existing member, find it without options.
 */
import { existsSync, realpathSync } from 'node:fs'
import { lstat, readdir, readlink, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { applyStep, RollbackHaltedError } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { isLockFile } from '../../../lib/directory-lock.ts'
import * as durable from '../../../lib/durable.ts'
import { ignoreNotFound, UsageError } from '../../../lib/errors.ts'
import { findPathOwner } from '../../../lib/path-owner.ts'
import { FOREIGN_ETCD_HINT } from '../../../member/remedies.ts'
import { MemberDir } from '../../../member/state/directory.ts'
import { asideSuffix } from '../../../member/storage/data-dir.ts'
import { findExistingAncestor } from '../../../member/storage/disk.ts'
import { decidePlacement, PURGE_SAFE_DIR } from '../package-rules.ts'
import type { Placement, PlacementFacts } from '../package-rules.ts'
import { findPurgeExposure } from '../packages.ts'
import { isHiddenFromServices, requireAccess } from '../preflight/access.ts'
import { findPackageMember, isOwnMemberDir, PACKAGE_DATA_DIRS } from '../preflight/data.ts'
import { readInstalledPath } from '../service-config.ts'
import { readUnits, runSystemTool } from '../systemctl.ts'
import { SERVICES } from '../units.ts'
import type { ServiceRole } from '../units.ts'
import { createDirectories, createSymlink, entryExists, isReadOnly, requireWritable } from './files.ts'
import { transferOwnership } from './ownership.ts'
import { findUser, requireUser } from './user.ts'

/** Entries that identify a directory as a service's data directory. */
const STATE_FILES: Readonly<Record<ServiceRole, readonly string[]>> = {
  server: ['server.json'],
  member: ['member.json', 'member/wal', ...['etcd', ...PACKAGE_DATA_DIRS].map(name => `${name}/member/wal`)]
}

/**
 * Returns the real path of a service's data directory, which need not exist yet.
 * @param requested the value of --data-dir
 * @throws UsageError if the service cannot use the directory, or already has data elsewhere
 */
export async function resolveDataDir (role: ServiceRole, requested: string | undefined, user: string): Promise<string> {
  const { dataDir: defaultDir } = SERVICES[role]
  const currentDir = await resolvePath(defaultDir)
  // If the symlink was deleted, the config file still records its target.
  const lostTarget = (await listEntries(currentDir)).length === 0 && currentDir === defaultDir
    ? await readInstalledPath(role, 'data-dir')
    : undefined
  const requestedDir = await resolvePath(requested ?? lostTarget ?? await chooseDefaultDir(role))
  // The installer detects a distribution package's subdirectory, and the service must own its parent.
  const isPackageDir = PACKAGE_DATA_DIRS.some(name => requestedDir === join(currentDir, name))
  const dataDir = isPackageDir ? currentDir : requestedDir
  const problem = await findLocationProblem(role, dataDir, currentDir)
  if (problem !== undefined) throw dataDirError(dataDir, problem)
  await requireAccess(findExistingAncestor(dirname(dataDir)), user)
  return dataDir
}

/** A refusal is left to {@link requireSafeFromPurge}, so that the checks of the existing data come first. */
async function chooseDefaultDir (role: ServiceRole): Promise<string> {
  const { dataDir: defaultDir } = SERVICES[role]
  // A link, or a disk that is yet to be mounted, is the operator's choice.
  if (role !== 'member' || await isSymlink(defaultDir)) return defaultDir
  if (await findUnmounted(defaultDir) !== undefined) return defaultDir
  const placement = await placeMember()
  return placement.kind === 'use' ? placement.dataDir : defaultDir
}

/**
 * Checks that a member without --data-dir does not go where a purge of Debian's package would delete it.
 * @throws UsageError with the code `DataDirUnusable`
 */
export async function requireSafeFromPurge (): Promise<void> {
  const placement = await placeMember()
  if (placement.kind === 'refuse') throw dataDirError(SERVICES.member.dataDir, placement.problem)
}

async function placeMember (): Promise<Placement> {
  return decidePlacement({
    exposure: await findPurgeExposure(),
    content: await classifyContent(new MemberDir(SERVICES.member.dataDir)),
    hasMemberInSafeDir: hasState('member', PURGE_SAFE_DIR)
  })
}

async function classifyContent (memberDir: MemberDir): Promise<PlacementFacts['content']> {
  if (!await isInUse(memberDir.path)) return 'nothing'
  return await isOwnMemberDir(memberDir) ? 'own-member' : 'other-files'
}

function hasState (role: ServiceRole, directory: string): boolean {
  return STATE_FILES[role].some(name => existsSync(join(directory, name)))
}

/** Reports whether a directory has anything but the throwaway cluster of a package. */
async function isInUse (directory: string): Promise<boolean> {
  if ((await listEntries(directory)).some(name => !PACKAGE_DATA_DIRS.includes(name))) return true
  return await findPackageMember(new MemberDir(directory)) !== undefined
}

async function isSymlink (path: string): Promise<boolean> {
  return (await lstat(path).catch(ignoreNotFound))?.isSymbolicLink() === true
}

async function findLocationProblem (
  role: ServiceRole, dataDir: string, currentDir: string
): Promise<string | undefined> {
  if (isHiddenFromServices(dataDir)) return 'systemd hides it from the service. Use a directory under /var or /srv'
  if (dataDir.startsWith(`${currentDir}/`)) return `it is inside ${currentDir}. Omit --data-dir, or choose another one`
  // Starting the service would mount it, and reveal data that preflight has not seen.
  const mountPoint = await findUnmounted(dataDir)
  if (mountPoint !== undefined) return `${mountPoint} is not mounted. Mount it first`
  if (await isReadOnly(dataDir)) return 'it is read-only. Make it writable, or choose another one with --data-dir'
  // The owner of a parent directory could redirect root's changes to any other directory.
  if (findPathOwner(join(dirname(dataDir), '.probe')).kind !== 'root') {
    return `another user controls ${dirname(dataDir)}. Use a directory whose parents only root can modify`
  }
  if (dataDir === currentDir) return undefined
  if (!hasState(role, dataDir) && (await listEntries(dataDir)).length > 0) {
    return 'it contains unrelated files, and the service would become their owner. Omit --data-dir, or use a new ' +
      'or empty directory'
  }
  if (!await isInUse(currentDir)) return undefined
  if (role === 'member' && !await isOwnMemberDir(new MemberDir(currentDir))) {
    return `the service also needs ${currentDir}, which has files of an etcd that Lockkeeper does not run. ` +
      FOREIGN_ETCD_HINT
  }
  return `${currentDir} already contains data. To relocate it, stop the service, move the contents of ${currentDir} ` +
    `to ${dataDir}, and rerun this command`
}

/** Returns the closest directory, starting with `path`, that has an inactive mount unit or fstab entry. */
async function findUnmounted (path: string): Promise<string | undefined> {
  const directories: string[] = []
  for (let directory = path; directory !== '/'; directory = dirname(directory)) directories.push(directory)
  if (directories.length === 0) return undefined
  const names = await runSystemTool('systemd-escape', '--path', '--suffix=mount', ...directories)
  const units = await readUnits(names.split(' '), 'FragmentPath', 'ActiveState')
  return directories[units.findIndex(unit => unit.FragmentPath !== '' && unit.ActiveState !== 'active')]
}

/** Plans to create the data directory, give it to `user`, and link it from the default path. */
export async function ensureDataDir (role: ServiceRole, dataDir: string, user: string): Promise<Step[]> {
  const { dataDir: defaultDir } = SERVICES[role]
  const steps: Step[] = []
  const stats = await stat(dataDir).catch(ignoreNotFound)
  if (stats === undefined || stats.uid !== (await findUser(user))?.uid) {
    const description = stats === undefined ? `create ${dataDir}` : `change the owner of ${dataDir} to ${user}`
    steps.push(applyStep(description, async transaction => {
      await createDirectories(dataDir, transaction)
      await transferOwnership(dataDir, await requireUser(user), transaction)
    }))
  }
  if (await resolvePath(defaultDir) === dataDir) return steps
  await requireWritable(defaultDir)
  if (await entryExists(defaultDir)) {
    const asidePath = defaultDir + asideSuffix()
    steps.push(applyStep(`rename the unused ${defaultDir} to ${asidePath}`, async ({ onRollback }) => {
      await durable.rename(defaultDir, asidePath)
      onRollback(`restore ${defaultDir}`, async () => durable.rename(asidePath, defaultDir))
    }))
  }
  steps.push(applyStep(`link ${defaultDir} to ${dataDir}`, async transaction => {
    await createSymlink(dataDir, defaultDir, transaction)
  }))
  return steps
}

/** Plans to revoke other users' access to an existing data directory. */
export async function ensurePrivate (dataDir: string): Promise<Step[]> {
  const stats = await stat(dataDir).catch(ignoreNotFound)
  if (stats === undefined || (stats.mode & 0o777) === 0o700) return []
  return [applyStep(`change the mode of ${dataDir} to 0700`, async ({ onRollback }) => {
    await durable.chmod(dataDir, 0o700)
    onRollback(`restore the mode of ${dataDir}`, async () => durable.chmod(dataDir, stats.mode))
  })]
}

/**
 * Returns a check that halts a rollback if `path` no longer refers to the same directory, for example because a disk
 * was mounted on it. The rollback would otherwise mistake that disk's files for new ones, and delete them.
 */
export async function pinDirectory (path: string): Promise<() => Promise<void>> {
  const pinned = await stat(path, { bigint: true })
  return async () => {
    const { dev, ino } = await stat(path, { bigint: true })
    if (dev === pinned.dev && ino === pinned.ino) return
    throw new RollbackHaltedError(`${path} was mounted or replaced during the install, so its contents were kept`,
      { hint: 'Rerun this command' })
  }
}

/** Lists a directory without its locks, treating a missing one and the root of a new file system as empty. */
export async function listEntries (directory: string): Promise<string[]> {
  const names = await readdir(directory).catch(ignoreNotFound) ?? []
  return names.filter(name => name !== 'lost+found' && !isLockFile(name))
}

/** Like realpath(3), but accepts missing components. A dangling symlink is an error: its disk may not be mounted. */
async function resolvePath (path: string): Promise<string> {
  if (existsSync(path)) return realpathSync(path)
  if (!await entryExists(path)) return join(await resolvePath(dirname(path)), basename(path))
  throw dataDirError(path, `it links to ${await readlink(path)}, which does not exist. ` +
    'Mount or create that directory, or remove the link')
}

function dataDirError (path: string, problem: string): UsageError {
  return new UsageError(`cannot use ${path} as the data directory: ${problem}`, { code: 'DataDirUnusable' })
}
