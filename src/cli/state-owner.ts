/** Finds the state that an operator command uses, and the user that it runs as; see src/lib/privileges.ts. */
import { existsSync, statSync } from 'node:fs'
import type { ClusterFlags } from '../config/options.ts'
import { isLocked } from '../lib/directory-lock.ts'
import { hasErrorCode, UsageError } from '../lib/errors.ts'
import { dropPrivilegesFor, isRoot } from '../lib/privileges.ts'
import { quoteShellArg } from '../lib/sanitize.ts'
import { MemberDir } from '../member/state/directory.ts'
import {
  formatHostMembers, ignoreInaccessible, listHostMembers, listMemberDirs, serverMemberDir, serviceMemberDir
} from '../member/state/discovery.ts'
import type { HostMember } from '../member/state/discovery.ts'
import { isMemberDirReserved } from '../member/state/member-file.ts'
import { readRosterClusterId } from '../server/roster.ts'
import { asServerOwner, readServerFile, serverFilePath } from '../server/server-file.ts'
import type { ServerFile } from '../server/server-file.ts'
import { currentPod } from './current-pod.ts'
import { printWarningOnce } from './output/warnings.ts'
import { chooseState } from './state-rules.ts'

type StateFlags = Pick<ClusterFlags, 'dataDir' | 'etcdEndpoints'>

/**
 * Switches to the user who controls the state that a command will trust, and returns the directory to use.
 * @throws UsageError in the same case as {@link selectDataDir}
 */
export async function dropPrivilegesForNode (flags: StateFlags): Promise<string> {
  const dataDir = await selectDataDir(flags)
  dropPrivilegesFor(findStateFile(dataDir))
  return dataDir
}

/** Returns the state file that a command will trust, so that it can first switch to the user who controls the file. */
export function findStateFile (dataDir: string): string {
  if (existsSync(serverFilePath(dataDir))) return serverFilePath(dataDir)
  const memberDir = listCandidateDirs(dataDir).find(isMemberDirReserved)
  return memberDir === undefined ? serverFilePath(dataDir) : memberDir.stateFile
}

/**
 * Returns the directory with the state that a command uses: `--data-dir`, or the directory of this host's member.
 * Call this before dropping privileges.
 * @throws UsageError if the command could be meant for more than one cluster
 */
export async function selectDataDir ({ dataDir, etcdEndpoints }: StateFlags): Promise<string> {
  // A pod has only one member, and deletes the state file of a former server.
  const isClusterKnown = etcdEndpoints !== undefined || currentPod !== undefined
  const memberDir = isClusterKnown ? undefined : await findMemberToUse(dataDir)
  return memberDir?.path ?? skipUnusedDataDir(dataDir)
}

/** Returns the member that a command uses instead of the data directory's server, if any. */
async function findMemberToUse (dataDir: string): Promise<MemberDir | undefined> {
  // The command itself reports unreadable files, and can do without a member's if it has the server's.
  const members = await listHostMembers(listCandidateDirs(dataDir)).catch(() => [])
  const [first] = members
  if (first === undefined) return undefined
  const server = await asServerOwner(dataDir, async () => readServerFile(dataDir))
  const clusterId = await asServerOwner(dataDir, async () => readRosterClusterId(dataDir))
  if (await isLocked(dataDir).catch(ignoreInaccessible) === true) {
    warnAboutOtherClusters(clusterId, members.filter(({ memberDir }) => memberDir.path !== server?.memberDir))
    return undefined
  }
  const stoppedServer = server && { isAttached: server.memberDir === undefined, clusterId }
  const choice = chooseState(stoppedServer, members.map(({ member }) => member.clusterId))
  if (choice === 'ambiguous') throw ambiguousStateError(dataDir, server, members)
  // The command waits for the server of a node that is starting for the first time.
  const isNewNode = server === undefined && first.memberDir.path === serverMemberDir(dataDir).path
  return choice === 'member' && !isNewNode ? first.memberDir : undefined
}

/** A running server decides, because no other option selects it. */
function warnAboutOtherClusters (serverClusterId: string | undefined, members: readonly HostMember[]): void {
  const others = members.filter(({ member }) => member.clusterId !== serverClusterId)
  if (serverClusterId === undefined || others.length === 0) return
  printWarningOnce(`using cluster ${serverClusterId}, which this host's server serves. The host also has ` +
    `${formatHostMembers(others)}. To use a member, set --data-dir to its directory`)
}

function ambiguousStateError (
  dataDir: string, server: ServerFile | undefined, members: readonly HostMember[]
): UsageError {
  const problem = `cannot select a cluster: this host has ${formatHostMembers(members)}`
  const chooseMember = 'To use a member, set --data-dir to its directory. If one is no longer needed, ' +
    `remove it with \`lockkeeper leave\`. If its whole cluster is obsolete, move its directory out of ${dataDir}`
  if (server === undefined || server.memberDir !== undefined) {
    return new UsageError(`${problem}. ${chooseMember}`, { code: 'MemberAmbiguous' })
  }
  const forgetServer = `rm ${quoteShellArg(serverFilePath(dataDir))} && sync -f ${quoteShellArg(dataDir)}`
  return new UsageError(`${problem}, and a stopped server for etcd at ${server.etcd.endpoints.join(', ')}. ` +
    `${chooseMember}. To use the server's etcd, start the server, or set --etcd-endpoints. ` +
    `If the server is no longer needed, run \`${forgetServer}\``, { code: 'MemberAmbiguous' })
}

/**
 * Returns `dataDir`, or the directory of the member service if `dataDir` is an unused directory that belongs to root.
 * The command is going to run as the member's user, who could not look inside it.
 */
function skipUnusedDataDir (dataDir: string): string {
  const memberDir = serviceMemberDir(dataDir)
  if (!isRoot() || findStateFile(dataDir) !== memberDir.stateFile) return dataDir
  return existsSync(dataDir) && statSync(dataDir).uid === 0 ? memberDir.path : dataDir
}

/** Lists the directories that may hold a member. The directory given to a command may be a member's own. */
export function listCandidateDirs (dataDir: string): MemberDir[] {
  const givenDir = new MemberDir(dataDir)
  try {
    return isMemberDirReserved(givenDir) ? [givenDir] : listMemberDirs(dataDir)
  } catch (error) {
    if (hasErrorCode(error, 'EACCES', 'ENOTDIR')) return [] // Reading the server's state file reports the problem.
    throw error
  }
}
