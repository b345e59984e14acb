/**
 * Connects a server to the member on its host. If there is none, the server bootstraps one, but only on request or on
 * loopback, and only if there is no evidence of an existing cluster.
 */
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { hostname } from 'node:os'
import { isDeepStrictEqual } from 'node:util'
import type { FastifyBaseLogger } from 'fastify'
import { settingsFromFlags } from '../../config/options.ts'
import type { ServeFlags } from '../../config/options.ts'
import { parseSettings } from '../../config/settings.ts'
import { tryLockDirectory } from '../../lib/directory-lock.ts'
import { errorCode, errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { repeatEvery } from '../../lib/poll.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import type { BackendMember } from '../../server/backend.ts'
import type { Lifecycle } from '../../server/context.ts'
import { readServerFile, serverFilePath } from '../../server/server-file.ts'
import {
  bootstrapCluster, BootstrapRefusedError, canBootstrapIn, checkCanBootstrap, splitSharedFlags
} from '../bootstrap/bootstrap.ts'
import { MemberUsageError } from '../errors.ts'
import { parseExtraFlags } from '../etcd/config.ts'
import type { JoinEvent } from '../join/events.ts'
import { joinCluster } from '../join/join.ts'
import { chooseFirstPeerUrl } from '../join/urls.ts'
import { joinCommandFor, rejoinHint } from '../remediation.ts'
import { findRejoinCommand, isMemberDirLocked } from '../state/directory.ts'
import {
  findHostMember, ignoreInaccessible, listMemberDirs, readTrustedMember, serverMemberDir, serviceMemberDir
} from '../state/discovery.ts'
import type { HostMember } from '../state/discovery.ts'
import { isActive, isAdmitted, isMemberDirReserved, readMoveAsideId } from '../state/member-file.ts'
import type { ActiveMember } from '../state/member-file.ts'

/** On loopback, the host name is left for the joiners, which all run on this host too. */
const LOOPBACK_MEMBER_NAME = 'lockkeeper'
/** A restarted member may be waiting for peers that are down. After this time, the server starts anyway. */
const RESTART_TIMEOUT_MS = 10_000
const CHANGE_POLL_INTERVAL_MS = 5_000

type ServedMember = HostMember & Pick<BackendMember, 'stopped'>

/**
 * Returns the member to serve. Starts it first if it is in the server's own directory and is not running.
 * @throws BootstrapRefusedError if there is no member, and bootstrapping could create a second cluster
 */
export async function openLocalMember (context: Lifecycle): Promise<ServedMember> {
  const { dataDir, memberDir } = context.flags
  const listDirectories = (): string[] => memberDir === undefined ? listMemberDirs(dataDir) : [memberDir]
  // Reject another user's member first. Commands run as that user, and fail if root has created the server's directory.
  await findHostMember(listDirectories())
  await lockServerDir(context)
  const ownDir = serverMemberDir(dataDir)
  const directories = listDirectories()
  const found = await findHostMember(directories)
  if (found === undefined || (found.dataDir === ownDir && canBootstrapIn(ownDir))) {
    await bootstrapNode(context, directories)
  } else if (found.dataDir !== ownDir || await isMemberDirLocked(ownDir)) {
    const stopped = watchForChange(found, context.shutdownSignal)
    stopped.catch(() => undefined) // The caller awaits it only once the server has started.
    return { ...found, stopped }
  }
  return runMember(context, ownDir)
}

/** Rejects if the member moves to another address or cluster, since the server reads those only at startup. */
async function watchForChange ({ dataDir, member }: HostMember, signal: AbortSignal): Promise<void> {
  const identify = ({ clusterId, peerUrl, etcd }: ActiveMember): unknown => [clusterId, peerUrl, etcd]
  await repeatEvery(CHANGE_POLL_INTERVAL_MS, signal, async () => {
    // A missing or unreadable member may come back unchanged. Meanwhile, the server reports that it is not ready.
    const current = await readTrustedMember(dataDir).catch(() => undefined)
    if (isActive(current) && !isDeepStrictEqual(identify(current), identify(member))) {
      throw new LockkeeperError(`the member in ${dataDir} has moved to another address or cluster. Restart the server`,
        { code: 'MemberChanged' })
    }
  })
}

async function lockServerDir ({ flags: { dataDir }, onClose }: Lifecycle): Promise<void> {
  await mkdir(dataDir, { recursive: true, mode: 0o700 })
  const release = await tryLockDirectory(dataDir)
  if (release === undefined) {
    throw new LockkeeperError(`cannot use ${dataDir}: another server is using it. ` +
      'Stop that server, or use a different --data-dir', { code: 'DataDirInUse' })
  }
  onClose(release)
}

/**
 * Bootstraps a cluster in the server's own member directory, without starting it.
 * @param directories the candidate member directories
 * @throws LockkeeperError if the options do not allow that, or there is evidence of an existing cluster
 */
export async function bootstrapNode (
  { flags, logger, startupSignal }: Pick<Lifecycle, 'flags' | 'logger' | 'startupSignal'>,
  directories: readonly string[]
): Promise<void> {
  await checkMayBootstrap(flags, directories)
  const dataDir = serverMemberDir(flags.dataDir)
  const peerUrl = flags.peerUrl ?? await chooseFirstPeerUrl(await chooseAdvertiseHost(flags), dataDir)
  const name = flags.name ?? (isLoopback(urlHost(peerUrl)) ? LOOPBACK_MEMBER_NAME : hostname())
  const settings = parseSettings({ ...splitSharedFlags(flags.etcdFlags).shared, ...settingsFromFlags(flags) })
  const spec = { dataDir, name, peerUrl, settings, pki: await createClusterPki(flags.pkiDir) }
  logger.info({ event: 'bootstrapping', node: name, peerUrl }, 'preparing to bootstrap a cluster')
  await checkCanBootstrap(spec, parseExtraFlags(flags.etcdFlags), joinCommandFor(dataDir), startupSignal)
  // Check again, because a local joiner may have started in the meantime.
  await checkMayBootstrap(flags, listMemberDirs(flags.dataDir))
  await bootstrapCluster(spec, startupSignal)
}

/**
 * Checks that the options allow a bootstrap, and that this host has no record of another cluster.
 * @param directories the candidate member directories
 * @throws LockkeeperError with instructions for serving the existing cluster
 */
export async function checkMayBootstrap (
  { dataDir, memberDir, init, listen }: Pick<ServeFlags, 'dataDir' | 'memberDir' | 'init' | 'listen'>,
  directories: readonly string[]
): Promise<void> {
  if (memberDir !== undefined) {
    const hint = rejoinHint(await readMoveAsideId(memberDir).catch(ignoreInaccessible), findRejoinCommand(memberDir))
    throw new LockkeeperError(`cannot serve the member in ${memberDir}: it has not joined a cluster yet, or has left ` +
      `it. ${hint}. To attach to an existing etcd, specify --etcd-endpoints`, { code: 'MemberNotFound' })
  }
  for (const directory of directories) await checkHasNoMember(directory, dataDir)
  const join = joinCommandFor(serverMemberDir(dataDir))
  await checkNoPreviousCluster(dataDir, join)
  if (init === true || isLoopback(listen.host ?? '')) return
  throw new MemberUsageError('InitRequired', 'cannot serve: this host has no member. To join an existing cluster, ' +
    `run \`lockkeeper ${join} --token-file -\` first. To attach to an existing etcd, specify --etcd-endpoints. ` +
    'To bootstrap a new cluster, add --init')
}

async function checkHasNoMember (directory: string, serverDir: string): Promise<void> {
  const isOwn = directory === serverMemberDir(serverDir)
  const isLocked = await isMemberDirLocked(directory).catch(ignoreInaccessible) === true
  if (isOwn && !isLocked && canBootstrapIn(directory)) return
  const member = await readTrustedMember(directory)
  if (member?.phase === 'left') {
    throw new BootstrapRefusedError('LocalMemberLeft', `member ${member.node} left an existing cluster. ` +
      `${rejoinHint(await readMoveAsideId(directory), findRejoinCommand(directory))}. ` +
      `To bootstrap a new cluster instead, move ${directory} aside`)
  }
  // A service keeps trying to join without holding the lock.
  const isService = directory === serviceMemberDir(serverDir) && isMemberDirReserved(directory)
  if (isLocked || isService || isAdmitted(member)) {
    throw new BootstrapRefusedError('LocalMemberJoining', `the member in ${directory} is still joining an existing ` +
      'cluster. To serve that cluster, restart this server after the join completes. ' +
      `To bootstrap a new cluster instead, stop the joiner and move ${directory} aside`)
  }
  if (!isOwn) return
  throw new BootstrapRefusedError('DataExists', `${directory} has no usable member.json, but is not empty. Restore ` +
    `that file, or run \`lockkeeper ${joinCommandFor(directory)}\` to recover it from the data`)
}

/**
 * Checks that no server has run in a directory. `server.json` is evidence of a cluster even if the member's data or the
 * original options are lost. Certificates are not, because a failed first start also leaves them behind.
 * @throws BootstrapRefusedError with instructions for returning to the previous cluster
 */
export async function checkNoPreviousCluster (dataDir: string, rejoinCommand: string): Promise<void> {
  const previous = await readServerFile(dataDir)
  if (previous === undefined && !existsSync(serverFilePath(dataDir))) return
  const rejoin = `create a token on another node and run \`lockkeeper ${rejoinCommand} --token-file -\``
  const endpoints = previous?.etcd.endpoints.join(', ') ?? 'an unknown address'
  const message = previous?.memberDir === undefined
    ? `this host previously served an existing cluster at ${endpoints}. ` +
    'To serve it again, specify --etcd-endpoints and the other original options'
    : `this host was a member of an existing cluster, but ${previous.memberDir} is missing. To rejoin, ${rejoin}`
  throw new BootstrapRefusedError('PreviousClusterFound', `${message}. To bootstrap a new cluster instead, move ` +
    `everything out of ${dataDir}. Do this only if the old cluster is permanently gone`)
}

/** Runs the joiner on the server's own member directory, and waits briefly for etcd to have a leader. */
async function runMember (
  { flags, logger, startupSignal, onClose }: Lifecycle, dataDir: string
): Promise<ServedMember> {
  const stop = new AbortController()
  const etcdLogger = logger.child({ from: 'etcd' })
  let onStarted = (): void => undefined
  const started = new Promise<void>(resolve => {
    onStarted = resolve
    setTimeout(resolve, RESTART_TIMEOUT_MS).unref()
  })
  const stopped = joinCluster({
    dataDir,
    name: flags.name,
    peerUrl: flags.peerUrl,
    etcdFlags: flags.etcdFlags,
    token: async () => Promise.reject(new MemberUsageError('TokenMissing', '`lockkeeper serve` takes no token')),
    signal: stop.signal,
    onEvent (event) {
      logMemberEvent(logger, event)
      if (event.kind === 'voter') onStarted()
    },
    onEtcdLine: line => { etcdLogger.debug(line) }
  }).catch((cause: unknown) => {
    const message = `cannot run the local member: ${errorMessage(cause)}`
    throw new LockkeeperError(message, { code: errorCode(cause), cause })
  })
  onClose(async () => {
    stop.abort()
    await stopped.catch(() => undefined) // The caller has already received this error.
  })
  startupSignal.addEventListener('abort', onStarted)
  startupSignal.throwIfAborted()
  await Promise.race([started, stopped])
  startupSignal.throwIfAborted()
  // The joiner may have chosen another client port.
  const found = await findHostMember([dataDir])
  if (found === undefined) throw new MemberUsageError('MemberRemoved', `the member in ${dataDir} left its cluster`)
  return { ...found, stopped }
}

/** Logs a joiner's event. Routine steps are logged at debug level. */
export function logMemberEvent (logger: FastifyBaseLogger, event: JoinEvent): void {
  if (event.kind === 'warning' || event.kind === 'retrying') {
    logger.warn({ event: 'member-warning', code: event.code }, event.message)
  } else if (event.kind === 'waiting') {
    logger.warn({ event: 'etcd-not-ready', reason: event.reason, detail: event.detail }, 'waiting for etcd')
  } else {
    const { kind, ...fields } = event
    const level = kind === 'peer-url-changed' || kind === 'client-url-changed' || kind === 'left' ? 'info' : 'debug'
    logger[level]({ event: `member-${kind}`, member: fields }, `local member: ${kind.replaceAll('-', ' ')}`)
  }
}
