/**
 * Resolves, once, what an operator's command acts on: the cluster, the way to reach it, and this host's state for it.
 * The state is selected as root, but is read only as the user who controls it; see src/lib/privileges.ts.
 */
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import type { ClusterFlags } from '../config/options.ts'
import type { ExpectedCluster } from '../etcd/client/bound-endpoint.ts'
import { isLocked } from '../lib/directory-lock.ts'
import { hasErrorCode, UsageError } from '../lib/errors.ts'
import { pollUntil } from '../lib/poll.ts'
import { dropPrivilegesFor, pinOwnerOf } from '../lib/privileges.ts'
import type { AsOwner } from '../lib/privileges.ts'
import { MemberDir } from '../member/state/directory.ts'
import { ignoreInaccessible, serverMemberDir } from '../member/state/discovery.ts'
import { formatHostMembers, listActiveMembers, readInventory } from '../member/state/inventory.ts'
import type { HostMember, Inventory, InventoryEntry } from '../member/state/inventory.ts'
import { isAdmitted, isMemberDirReserved, readMemberFile } from '../member/state/member-file.ts'
import { hasCaKeys } from '../pki/trust/layout.ts'
import { isInstalled, SERVICES } from '../platforms/systemd/units.ts'
import type { ServiceRole } from '../platforms/systemd/units.ts'
import { readRosterIdentity } from '../server/roster.ts'
import { asServerOwner, serverFilePath } from '../server/server-file.ts'
import type { ServerFile } from '../server/server-file.ts'
import { environment } from './environment.ts'
import { loadMemberNode, loadServerNode, readUsableServer } from './node.ts'
import type { LocalNode } from './node.ts'
import { printWarning } from './output/warnings.ts'
import { chooseState } from './target-rules.ts'
import type { MemberFacts, ServerFacts } from './target-rules.ts'

/** A server's first start normally takes a few seconds. */
const FIRST_START_POLLING = { intervalMs: 200, timeoutMs: 15_000 }

export interface Target {
  /** The value of --data-dir. If that is the directory of a server's member, the server's. */
  readonly dataDir: string
  /** Runs work as the user who controls the state. */
  readonly asOwner: AsOwner
  /** The --etcd-* options, which outrank the endpoints of `node`. */
  readonly explicitAccess: EtcdAccess | undefined
  /** Undefined if this host has no state for the cluster. */
  readonly node: LocalNode | undefined
  /** The member, if the command connects to its etcd. */
  readonly expected: ExpectedCluster | 'attached'
  /** The first directory that is reserved for a member, even if that has not joined yet or has left. */
  readonly reservedDir: MemberDir | undefined
}

/** The flags of a command whose privileges are dropped `for-target`. */
export interface TargetedFlags extends ClusterFlags {
  readonly target: Target
}

/**
 * Returns a command's target, and permanently switches to the user who controls its state.
 * @param keepsRoot stays root instead. The caller must then use the target within `asOwner`.
 * @throws UsageError if the command could be meant for more than one cluster
 */
export async function resolveTarget (flags: ClusterFlags, { keepsRoot = false } = {}): Promise<Target> {
  const explicitAccess = parseEtcdAccess(flags)
  const inventory = await readInventory(flags.dataDir).catch((error: unknown): Inventory => {
    // Reading the server's state file reports the problem.
    if (hasErrorCode(error, 'EACCES', 'ENOTDIR')) return { serverDir: flags.dataDir, entries: [] }
    throw error
  })
  const dataDir = await chooseDataDir(flags.dataDir, inventory)
  const selectedDir = explicitAccess === undefined ? await selectMember(dataDir, inventory) : undefined
  const reservedDir = inventory.entries[0]?.memberDir
  const memberDir = selectedDir ?? (existsSync(serverFilePath(dataDir)) ? undefined : reservedDir)
  const stateFile = memberDir?.stateFile ?? serverFilePath(dataDir)
  if (!keepsRoot) dropPrivilegesFor(stateFile)
  const asOwner = pinOwnerOf(stateFile)

  const selection = { dataDir, asOwner, reservedDir, explicitAccess }
  return asOwner(async () => {
    if (explicitAccess !== undefined) {
      const node = memberDir === undefined ? await loadServerNode(dataDir, explicitAccess) : undefined
      return { ...selection, node, expected: 'attached' }
    }
    const node = await (memberDir === undefined ? loadServerNode(dataDir) : loadMemberNode(memberDir))
    // `doctor` must be able to report a state file that is unreadable.
    const member = node?.memberDir && await readMemberFile(node.memberDir).catch(() => undefined)
    return { ...selection, node, expected: isAdmitted(member) ? member : 'attached' }
  })
}

/** Returns the directory of the server that serves the member in `givenDir`, so that both select the same node. */
async function chooseDataDir (givenDir: string, { serverDir }: Inventory): Promise<string> {
  if (serverDir === givenDir || !existsSync(serverFilePath(serverDir))) return givenDir
  // The server may be another user's.
  const server = await asServerOwner(serverDir, async () => readUsableServer(serverDir)).catch(() => undefined)
  return server?.memberDir === resolve(givenDir) ? serverDir : givenDir
}

/** Returns the active member that a command uses instead of the data directory's server, if any. */
async function selectMember (dataDir: string, inventory: Inventory): Promise<MemberDir | undefined> {
  const members = listActiveMembers(inventory)
  const unreadable = inventory.entries.filter(({ error }) => error !== undefined)
  if (members.every(member => willHaveServer(dataDir, member))) await awaitFirstStart(dataDir)
  if (members.length === 0) return undefined

  const server = await asServerOwner(dataDir, async () => readUsableServer(dataDir))
  const serverFacts = server && await inspectServer(dataDir, server)
  const memberFacts: MemberFacts[] = unreadable.map(() => ({ clusterId: undefined, isInUse: false }))
  for (const { memberDir: { path }, member: { clusterId } } of members) {
    memberFacts.push({ clusterId, isInUse: await readStatus('member', path) !== 'stopped' })
  }
  const choice = chooseState(serverFacts, memberFacts)
  if (choice === 'ambiguous') throw ambiguousStateError(members, unreadable, server)
  if (choice === 'member') return members[0]?.memberDir

  // A running server decides, because no other option selects it.
  const clusterId = serverFacts?.clusterId
  const others = members.filter(({ memberDir, member }) =>
    memberDir.path !== server?.memberDir && member.clusterId !== clusterId)
  if (clusterId !== undefined && others.length > 0) {
    printWarning(`using cluster ${clusterId}, which this host's server serves. The host also has ` +
      `${formatHostMembers(others)}. To use a member, set --data-dir to its directory`)
  }
  return undefined
}

/** `lockkeeper run` starts no server beside a standalone member without the CA keys. */
function willHaveServer (dataDir: string, { memberDir, member }: HostMember): boolean {
  return memberDir.path === serverMemberDir(dataDir).path && (member.standalone !== true || hasCaKeys(memberDir))
}

/** A server creates its CA or its member first, and writes its state file only once it is listening. */
async function awaitFirstStart (dataDir: string): Promise<void> {
  const hasStarted = (): boolean => existsSync(serverFilePath(dataDir))
  const hasBegun = [join(dataDir, 'pki'), serverMemberDir(dataDir).path].some(path => existsSync(path))
  if (hasStarted() || !hasBegun || isMemberDirReserved(new MemberDir(dataDir))) return
  process.stderr.write('waiting for the server to start…\n')
  await pollUntil(hasStarted, FIRST_START_POLLING)
}

async function inspectServer (dataDir: string, { memberDir }: ServerFile): Promise<ServerFacts> {
  return {
    // A fixed node deletes the state file of a former server.
    status: environment.hasFixedNode ? 'running' : await readStatus('server', dataDir),
    isAttached: memberDir === undefined,
    clusterId: (await asServerOwner(dataDir, async () => readRosterIdentity(dataDir))).clusterId
  }
}

async function readStatus (role: ServiceRole, directory: string): Promise<ServerFacts['status']> {
  if (await isLocked(directory).catch(ignoreInaccessible) === true) return 'running'
  return directory === SERVICES[role].dataDir && await isInstalled(role) ? 'installed' : 'stopped'
}

function ambiguousStateError (
  members: readonly HostMember[], unreadable: readonly InventoryEntry[], server: ServerFile | undefined
): UsageError {
  const choices = [
    formatHostMembers(members), ...unreadable.map(({ memberDir }) => `an unreadable member in ${memberDir.path}`)
  ]
  let nextStep = 'To use a member, set --data-dir to its directory'
  if (server !== undefined && server.memberDir === undefined) {
    choices.push(`a stopped server for etcd at ${server.etcd.endpoints.join(', ')}`)
    nextStep += '. To use the server\'s etcd, start the server'
  }
  return new UsageError(`cannot select a cluster: this host has ${choices.join(', and ')}`,
    { code: 'MemberAmbiguous', hint: nextStep })
}
