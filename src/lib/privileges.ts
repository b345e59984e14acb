/**
 * Prevents root from acting on state that another user can write.
 *
 * State files refer to other files, endpoints and processes, and any file can be replaced with a link between the time
 * of check and the time of use (TOCTOU). Instead of validating these references, the process switches to the user who
 * controls the state and lets the kernel enforce permissions.
 */
// eslint-disable-next-line no-restricted-imports -- ext4 and XFS persist a new directory with its first flushed file
import { mkdirSync } from 'node:fs'
import { hostname, userInfo } from 'node:os'
import { errorMessage, UsageError } from './errors.ts'
import { findPathOwner } from './path-owner.ts'

export interface UserIdentity {
  readonly uid: number
  readonly gid: number
  /** Supplementary groups. */
  readonly groups: readonly number[]
}

interface StateOwner extends UserIdentity {
  /** The user name, or the uid if there is no account. */
  readonly name: string
  /** The path whose ownership gives this user control. */
  readonly path: string
}

const NOGROUP = 65_534
/** Linux's LOGIN_NAME_MAX. */
const MAX_USER_NAME_LENGTH = 256

/** Node's types mark the credential functions as optional, for Windows, and omit `initgroups`. */
const posix = process as Required<NodeJS.Process> & { initgroups: (user: string, extraGroup: number) => void }

let droppedTo: StateOwner | undefined

/** Reports whether the effective user is root. */
export function isRoot (): boolean {
  return process.geteuid?.() === 0
}

/** Returns the user that {@link dropPrivilegesFor} switched to, or undefined if privileges were not dropped. */
export function droppedUser (): StateOwner | undefined {
  return droppedTo
}

/**
 * Permanently switches from root to the user who controls a state file. Call it before using the file's directory.
 * Does nothing if the process is not root, or if only root controls the file.
 * @throws UsageError if several users control the file, or the process is not permitted to switch users
 */
export function dropPrivilegesFor (stateFile: string): void {
  const owner = findStateOwner(stateFile)
  if (owner === undefined) return
  posix.setgroups(owner.groups)
  posix.setgid(owner.gid)
  posix.setuid(owner.uid)
  droppedTo = owner
}

/**
 * Runs `work` as the user who controls a state file, for commands that need root again afterwards.
 * The restrictions of {@link withIdentity} apply.
 * @throws UsageError in the same cases as {@link dropPrivilegesFor}
 */
export async function withOwnerOf<T> (stateFile: string, work: () => Promise<T>): Promise<T> {
  return pinOwnerOf(stateFile)(work)
}

export type AsOwner = <T>(work: () => Promise<T>) => Promise<T>

/**
 * Like {@link withOwnerOf}, for several pieces of work. The user is determined only once, so that what was read as that
 * user is not used as root if the user removes the file meanwhile.
 */
export function pinOwnerOf (stateFile: string): AsOwner {
  const owner = findStateOwner(stateFile)
  return async work => owner === undefined ? work() : withIdentity(owner, work)
}

/**
 * Runs `work` with another user's file permissions, if the process is root.
 * Credentials are process-wide, so calls must not overlap. `work` must not start programs: they could regain root.
 */
export async function withIdentity<T> (identity: UserIdentity, work: () => Promise<T>): Promise<T> {
  if (!isRoot() || identity.uid === 0) return work()
  const gid = posix.getegid()
  const groups = posix.getgroups()
  try {
    posix.setgroups(identity.groups)
    posix.setegid(identity.gid)
    posix.seteuid(identity.uid)
    return await work()
  } finally {
    posix.seteuid(0)
    posix.setegid(gid)
    posix.setgroups(groups)
  }
}

function findStateOwner (stateFile: string): StateOwner | undefined {
  if (!isRoot()) return undefined
  const owner = findPathOwner(stateFile)
  switch (owner.kind) {
    case 'root': return undefined
    case 'unsafe': throw new UsageError(`cannot use ${stateFile} as root: ${owner.message}`)
    case 'unclaimed':
      // Another user could create the directory first. With `recursive`, mkdir then still succeeds, and the next check
      // finds the new owner.
      mkdirSync(owner.path, { recursive: true, mode: 0o700 })
      return findStateOwner(stateFile)
    case 'user':
      try {
        return { ...lookUpAccount(owner.uid), path: owner.path }
      } catch (cause) {
        throw new UsageError(`cannot switch to uid ${owner.uid}, which owns ${owner.path}: ${errorMessage(cause)}`,
          { cause, hint: 'Run this command as that user, or use another --data-dir' })
      }
  }
}

/** Returns who ran this command, as USER@HOST, for display. It proves nothing, because the caller sets SUDO_USER. */
export function describeInvoker (): string {
  const sudoUser = process.env['SUDO_USER'] ?? ''
  return `${sudoUser === '' ? invokingUserName() : sudoUser.slice(0, MAX_USER_NAME_LENGTH)}@${hostname()}`
}

/** Returns the name of the user who ran this command, or the uid if it has no account, as is common in containers. */
function invokingUserName (): string {
  if (droppedUser() !== undefined) return 'root'
  try {
    return userInfo().username
  } catch {
    return String(posix.getuid())
  }
}

/** Looks up an account by briefly switching to its uid, because Node can look up only the current user. */
function lookUpAccount (uid: number): Omit<StateOwner, 'path'> {
  let account
  posix.seteuid(uid)
  try {
    account = userInfo()
  } catch {
    // The uid has no account, which is common for container volumes. Do not fall back to the directory's group, which
    // may be root.
    return { uid, gid: NOGROUP, groups: [], name: String(uid) }
  } finally {
    posix.seteuid(0)
  }
  const gid = posix.getegid()
  const groups = posix.getgroups()
  try {
    // getgroups() includes the effective group.
    posix.setegid(account.gid)
    posix.initgroups(account.username, account.gid)
    return { uid, gid: account.gid, groups: posix.getgroups(), name: account.username }
  } finally {
    posix.setegid(gid)
    posix.setgroups(groups)
  }
}
