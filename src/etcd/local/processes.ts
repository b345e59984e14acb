/** Finds the trusted etcd processes on this host. Any user can start a process named `etcd`, with any flags. */
import { open, readdir, readFile, readlink, stat } from 'node:fs/promises'
import { basename, join, resolve } from 'node:path'
import { normalizePeerUrl } from '../../admission/rules/peer-url.ts'
import type { ObservedMember } from '../../admission/rules/types.ts'
import { selectSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { completeAccessFlags } from '../access-flags.ts'
import type { AccessFlags } from '../access-flags.ts'
import { parseFlags } from '../flags.ts'
import { hasErrorCode, ignoreExitedOrHidden } from '../../lib/errors.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { withIdentity } from '../../lib/privileges.ts'
import type { UserIdentity } from '../../lib/privileges.ts'
import { readTextFile } from '../../lib/text-file.ts'
import { parseAccessFlags, parseConfigFile } from './config-file.ts'

/** The service accounts that run etcd in Lockkeeper's systemd units, k0s and distribution packages. */
const ETCD_ACCOUNTS = ['lockkeeper', 'etcd']
const SETUID = 0o4000
/** Opens a path without opening its file. Node has no constant for it. */
const O_PATH = 0o10000000

interface LocalEtcd {
  readonly pid: string
  readonly flags: ReadonlyMap<string, string>
  readonly environment: ReadonlyMap<string, string>
  /** A path into the process's own file system, which may be a container's. Valid only until `inspect` returns. */
  readonly dataDir: string
  /** The YAML configuration, if any, as a path of the same kind. */
  readonly configFile: string | undefined
  /** Whether any flags come from the environment or the YAML configuration. */
  readonly hasHiddenFlags: boolean
}

type ListedMember = Pick<ObservedMember, 'id' | 'name' | 'normalizedPeerUrls' | 'clientUrls'>

interface MemberList {
  readonly members: readonly ListedMember[]
}

interface LocalSettings extends Pick<LocalEtcd, 'pid' | 'hasHiddenFlags'> {
  readonly settings: Settings
  readonly accessFlags: AccessFlags
  /** In RFC 3339. It precedes the read, so that a restart in between makes a record outdated. */
  readonly readAt: string
}

type EffectiveFlags = Pick<LocalEtcd, 'flags'> & Pick<LocalSettings, 'accessFlags'>

/** The members that run on this host. */
export type LocalMembers = ReadonlyMap<MemberId, LocalSettings>

type Inspector = (etcd: LocalEtcd) => Promise<void>

/** Returns the users whose etcd processes are trusted: root, the current user and the etcd service accounts. */
async function trustedUids (): Promise<number[]> {
  const passwd = await readFile('/etc/passwd', 'utf8').catch(ignoreExitedOrHidden) ?? ''
  const accounts = passwd.split('\n').map(line => line.split(':')).filter(([name = '']) => ETCD_ACCOUNTS.includes(name))
  return [0, process.geteuid?.() ?? 0, ...accounts.map(([, , uid]) => Number(uid))]
}

/**
 * Calls `inspect` sequentially for each etcd process of a trusted user, with that user's file permissions.
 * @param uids overrides the trusted users
 * @returns the PIDs of the processes named etcd that were skipped as untrusted or inaccessible
 */
export async function inspectEtcdProcesses (
  inspect: Inspector, uids?: readonly number[], procDir?: string
): Promise<string[]> {
  return visitEtcdProcesses(async (etcd, identity) => withIdentity(identity, async () => inspect(etcd)), uids, procDir)
}

async function visitEtcdProcesses (
  visit: (etcd: LocalEtcd, identity: UserIdentity) => Promise<void>, uids?: readonly number[], procDir = '/proc'
): Promise<string[]> {
  const trusted = uids ?? await trustedUids()
  const skipped: string[] = []
  const entries = await readdir(procDir).catch(ignoreExitedOrHidden) ?? []
  for (const pid of entries.filter(name => /^\d+$/.test(name))) {
    // The descriptor pins the process, in case another user's process reuses the PID after the check.
    const handle = await open(join(procDir, pid)).catch(ignoreExitedOrHidden)
    if (handle === undefined) continue
    try {
      const directory = `/proc/self/fd/${handle.fd}`
      // Read `status` first: `cmdline` accesses the process's memory, so a hostile process can make that read hang.
      const status = await readFile(join(directory, 'status'), 'utf8')
      if (!/^Name:\tetcd$/m.test(status)) continue
      const identity = parseIdentity(status)
      if (identity === undefined || !trusted.includes(identity.uid) || await isSetuid(join(directory, 'exe'))) {
        skipped.push(pid)
        continue
      }
      const etcd = await readProcess(pid, directory)
      if (etcd !== undefined) await visit(etcd, identity)
    } catch (error) {
      const { path = '' } = error as NodeJS.ErrnoException
      // The process has exited, or `hidepid` hides even its name.
      if (hasErrorCode(error, 'ENOENT', 'ESRCH') || basename(path) === 'status') continue
      if (!hasErrorCode(error, 'EACCES', 'EPERM')) throw error
      skipped.push(pid)
    } finally {
      await handle.close()
    }
  }
  return skipped
}

/** A setuid program runs as root with the name and arguments that its caller chose. */
async function isSetuid (program: string): Promise<boolean> {
  return ((await stat(program)).mode & SETUID) !== 0
}

/** Parses the real user and group IDs from proc_pid_status(5). */
function parseIdentity (status: string): UserIdentity | undefined {
  const parseNumbers = (field: string): number[] =>
    status.split('\n').find(line => line.startsWith(`${field}:`))?.match(/\d+/g)?.map(Number) ?? []
  const [uid] = parseNumbers('Uid')
  const [gid] = parseNumbers('Gid')
  if (uid === undefined || gid === undefined) return undefined
  return { uid, gid, groups: parseNumbers('Groups') }
}

async function readProcess (pid: string, directory: string): Promise<LocalEtcd | undefined> {
  const readStrings = async (file: string): Promise<string[]> =>
    (await readFile(join(directory, file), 'utf8')).split('\0')
  const [program = '', ...args] = await readStrings('cmdline')
  if (basename(program) !== 'etcd') return undefined
  const environment = new Map((await readStrings('environ')).filter(line => line.includes('=')).map(line => {
    const nameEnd = line.indexOf('=')
    return [line.slice(0, nameEnd), line.slice(nameEnd + 1)]
  }))
  // etcd ignores a variable that is empty.
  const flags = parseFlags(args, new Map([...environment].filter(([, value]) => value !== '')))
  const cwd = await readlink(join(directory, 'cwd'))
  const locate = (path = ''): string => join(directory, 'root', resolve(cwd, path))
  const configFile = flags.has('config-file') ? locate(flags.get('config-file')) : undefined
  const hasHiddenFlags = configFile !== undefined || flags.size > parseFlags(args).size
  return { pid, flags, environment, dataDir: locate(flags.get('data-dir')), configFile, hasHiddenFlags }
}

/**
 * Returns the shared flags and the access flags of each member that runs on this host. etcd does not expose them if
 * they come from the environment or a YAML file. The restrictions of {@link withIdentity} apply.
 */
export async function readLocalSettings (view: MemberList): Promise<LocalMembers> {
  return collectSettings(view, inspectEtcdProcesses)
}

/**
 * Like {@link readLocalSettings}, but keeps the current user, because a switch would affect a server's other work.
 * Only a file that configures a member of this cluster yields any flags, so no other file's content can leak.
 */
export async function readLocalSettingsAsServer (view: MemberList): Promise<LocalMembers> {
  return collectSettings(view, visitEtcdProcesses)
}

async function collectSettings (
  view: MemberList, forEachProcess: (inspect: Inspector) => Promise<unknown>
): Promise<LocalMembers> {
  const readAt = new Date().toISOString()
  const settingsById = new Map<MemberId, LocalSettings>()
  const ambiguousIds: MemberId[] = []
  await forEachProcess(async etcd => {
    const effective = await readEffectiveFlags(etcd)
    if (effective === undefined) return
    const { flags, accessFlags } = effective
    const member = findMemberOf(flags, view)
    if (member === undefined) return
    if (settingsById.has(member.id)) ambiguousIds.push(member.id)
    settingsById.set(member.id, {
      settings: selectSettings(flags),
      accessFlags,
      pid: etcd.pid,
      hasHiddenFlags: etcd.hasHiddenFlags,
      readAt
    })
  })
  // Another cluster's container may have the same name and URLs.
  for (const id of ambiguousIds) settingsById.delete(id)
  return settingsById
}

/**
 * Returns the flags that are in effect for a process. With a YAML configuration, etcd ignores all other sources.
 * @returns undefined if the configuration cannot be read
 */
async function readEffectiveFlags ({ flags, configFile }: LocalEtcd): Promise<EffectiveFlags | undefined> {
  if (configFile === undefined) return { flags, accessFlags: completeAccessFlags(flags) }
  try {
    const text = await readRegularFile(configFile)
    return { flags: parseConfigFile(text), accessFlags: parseAccessFlags(text) }
  } catch {
    return undefined // The file has been moved or edited since etcd started.
  }
}

/** Reads a path that another user controls, and that may lead to a device or a pipe. */
async function readRegularFile (path: string): Promise<string> {
  // eslint-disable-next-line no-restricted-syntax -- this descriptor cannot write
  const handle = await open(path, O_PATH)
  try {
    const stats = await handle.stat()
    // The files in /proc have no size, and some never end.
    const isUsable = stats.isFile() && stats.size > 0
    if (!isUsable) throw new Error(`${path} is not a configuration file`)
    return await readTextFile(`/proc/self/fd/${handle.fd}`)
  } finally {
    await handle.close()
  }
}

/** Returns the member that a process with these flags runs, or undefined if the process is not in this cluster. */
function findMemberOf (flags: LocalEtcd['flags'], { members }: MemberList): ListedMember | undefined {
  const peerUrls = flags.get('initial-advertise-peer-urls')?.split(',').map(normalizePeerUrl) ?? []
  const clientUrls = flags.get('advertise-client-urls')?.split(',') ?? []
  return members.find(member => member.name === (flags.get('name') ?? 'default') && (peerUrls.length > 0
    ? peerUrls.some(url => member.normalizedPeerUrls.includes(url))
    : clientUrls.some(url => member.clientUrls.includes(url))))
}
