/**
 * Bootstraps a standalone cluster by creating the member directory of its first member.
 *
 * This is the only code that runs etcd with `--initial-cluster-state=new`. That etcd listens on private loopback ports
 * and is stopped again before the directory is committed. The joiner then starts the member like any other.
 */
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { updateSettings } from '../../admission/state/stored-settings.ts'
import { importToken } from '../../api/tokens/etcd-store.ts'
import { certTtlMs, isEtcdSettingName } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import { parseFlags } from '../../etcd/flags.ts'
import * as durable from '../../lib/durable.ts'
import type { ErrorCode } from '../../lib/error-codes.ts'
import { RefusedError, UsageError } from '../../lib/errors.ts'
import { ok } from '../../lib/etcd.ts'
import type { Message } from '../../lib/message.ts'
import { urlHost } from '../../lib/net.ts'
import { selectBinary } from '../../member/etcd/binary.ts'
import type { EtcdBinary } from '../../member/etcd/binary.ts'
import { stopOrphan } from '../../member/etcd/spawn.ts'
import { chooseClientUrl, toPeerAddress } from '../../member/etcd/urls.ts'
import { writeClusterCache } from '../../member/state/cluster-cache.ts'
import { lockMemberDir } from '../../member/state/directory.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isMemberDirReserved, removeMemberFile, updateMember } from '../../member/state/member-file.ts'
import { hasWal, moveDataAside } from '../../member/storage/data-dir.ts'
import type { MemberIds } from '../../member/storage/wal.ts'
import { PkiError } from '../../pki/files.ts'
import type { ClusterPki } from '../../pki/trust/trust.ts'
import { findCaProblem } from '../../pki/trust/validation.ts'
import { enableAuth, provisionMemberUser } from './auth.ts'
import { describeClosedWindow } from './election/messages.ts'
import { locateTime } from './election/rules.ts'
import type { BootstrapWindow } from './election/rules.ts'
import type { PreSharedToken } from './pre-shared.ts'
import { describeFirstMember, issueCertificates, withStagingEtcd } from './staging.ts'
import type { MemberIdentity } from './staging.ts'

/** A new member usually starts in under a second, but can take much longer on a slow disk or a busy machine. */
const START_TIMEOUT_MS = 60_000

export interface BootstrapSpec {
  readonly memberDir: MemberDir
  readonly name: string
  readonly peerUrl: string
  readonly settings: Settings
  readonly pki: ClusterPki
  readonly tokens?: readonly PreSharedToken[]
  /** When the cluster may be created. By default, at any time. */
  readonly window?: BootstrapWindow | undefined
  /** The servers of the token with which the member will be started, if it has one. */
  readonly serverUrls?: readonly string[]
  /** Enables etcd's authentication with this password, before any client can connect. */
  readonly rootPassword?: string | undefined
  readonly etcdBinary?: string | undefined
}

/** Bootstrapping could create a second cluster. */
export class BootstrapRefusedError extends RefusedError {
  constructor (code: ErrorCode, message: Message) {
    super({ ...message, summary: `refusing to bootstrap: ${message.summary}` }, { code })
  }
}

/**
 * Checks that a cluster may be created now.
 * @throws UsageError otherwise
 */
export function requireOpenWindow ({ window }: Pick<BootstrapSpec, 'window'>, nowMs = Date.now()): void {
  const time = window && locateTime(window, nowMs)
  if (window === undefined || time === 'inside') return
  const hint = time === 'before'
    ? 'Synchronize the clock'
    : 'Join the cluster with a token instead. Only if it has never existed, set a new deadline with ' +
      '`lockkeeper token pre-shared --bootstrap-for 2h`'
  throw new UsageError(`refusing to bootstrap: ${describeClosedWindow(window, nowMs)}`,
    { code: 'BootstrapExpired', hint })
}

/** Separates the etcd flags that become cluster settings from those that apply to the first member only. */
export function splitSharedFlags (args: readonly string[]): { shared: Record<string, string>, local: string[] } {
  const shared = Object.fromEntries([...parseFlags(args)].filter(([name]) => isEtcdSettingName(name)))
  // All shared flags take a value, either after `=` or as the next argument.
  const isShared = (arg: string): boolean => isEtcdSettingName(/^--?([^=]+)/.exec(arg)?.[1] ?? '')
  const isValueOf = (previous = ''): boolean => isShared(previous) && !previous.includes('=')
  return { shared, local: args.filter((arg, index) => !isShared(arg) && !isValueOf(args[index - 1])) }
}

/** Reports whether a directory is free of members. The leftovers of an interrupted bootstrap do not count. */
export function canBootstrapIn (memberDir: MemberDir): boolean {
  if (hasWal(memberDir.findEtcdDir())) return false
  return !isMemberDirReserved(memberDir) || hasWal(bootstrapStagingPath(memberDir))
}

/** Chooses the client URL that goes with a first member's name and peer URL. */
export async function createIdentity (node: string, peerUrl: string): Promise<MemberIdentity> {
  return { node, ...toPeerAddress(peerUrl), clientUrl: await chooseClientUrl(peerUrl) }
}

/** Within etcd's data directory, because that may be a mount point. */
function bootstrapStagingPath (memberDir: MemberDir): string {
  return memberDir.join('etcd', 'bootstrap')
}

/**
 * Creates a new cluster whose only member is stopped. The caller has decided that it may (see rules.ts). If this fails
 * or is killed, it can be run again: no client has seen the cluster, so the next attempt starts over.
 * @throws BootstrapRefusedError if the directory already has a member
 * @throws LockkeeperError if etcd fails to start
 */
export async function bootstrapCluster (spec: BootstrapSpec, signal: AbortSignal): Promise<void> {
  const { memberDir, peerUrl, settings, pki } = spec
  const problem = findCaProblem({ ca: pki.etcdCa, clusterCa: pki.clusterCa }, { etcd: [urlHost(peerUrl)] })
  if (problem !== undefined) throw new PkiError(`cannot use --pki-dir: ${problem}`)
  const { release } = await lockMemberDir({ dataDir: memberDir.path })
  try {
    if (!canBootstrapIn(memberDir)) {
      throw new BootstrapRefusedError('DataExists', { summary: `${memberDir.path} already contains a member` })
    }
    const stagingDir = bootstrapStagingPath(memberDir)
    await stopOrphan(memberDir.pidFile, stagingDir)
    await removeMemberFile(memberDir)
    await durable.removeTree(stagingDir)
    await durable.mkdir(stagingDir, 0o700)

    await issueCertificates(memberDir, spec, pki, certTtlMs(settings))
    const binary = await selectBinary(spec.etcdBinary)
    const identity = await createIdentity(spec.name, peerUrl)
    const ids = await createData(spec, identity, binary, signal)
    requireOpenWindow(spec) // The host may have been paused since the decision.
    // Only the staged WAL tells a rerun that the state file is that of an interrupted bootstrap.
    await durable.flushTree(stagingDir)
    await writeClusterCache(memberDir, { settings, servers: [], standalone: true })
    const member = describeFirstMember(memberDir, identity, ids, pki.clusterCa.cert)
    const server = { urls: spec.serverUrls ?? [], ca: pki.clusterCa.cert }
    await updateMember(memberDir, () => ({ ...member, server }))

    await moveDataAside(memberDir.join('etcd')) // A failed start can leave a database without a WAL.
    // This commits the bootstrap.
    await durable.rename(join(stagingDir, 'member'), memberDir.join('etcd', 'member'))
    await durable.removeTree(stagingDir)
  } finally {
    release()
  }
}

/** Runs etcd in the staging directory until it has its users, settings and tokens. */
async function createData (
  spec: BootstrapSpec, identity: MemberIdentity, binary: EtcdBinary, signal: AbortSignal
): Promise<MemberIds> {
  const { memberDir, settings, pki, tokens = [], rootPassword } = spec
  // etcd derives the cluster ID from this token and the peer URL. Successive clusters must not share an ID.
  const args = ['--initial-cluster-state=new', `--initial-cluster-token=lockkeeper-${randomUUID()}`]
  const paths = { etcdDir: bootstrapStagingPath(memberDir), pidFile: memberDir.pidFile, certsFrom: memberDir }
  const options = { ...paths, binary: binary.path, identity, args, timeoutMs: START_TIMEOUT_MS, signal }
  return withStagingEtcd(options, async ({ endpoint, store, ids }) => {
    const provisioned = await provisionMemberUser(endpoint, pki.etcdCa)
    if (!provisioned.ok) return provisioned
    const stored = await updateSettings(store, () => settings)
    if (!stored.ok) return stored
    for (const { record, caKeys } of tokens) {
      const imported = await importToken(store, record, caKeys ? pki.etcdCa.key : undefined, Date.now())
      if (!imported.ok) return imported
    }
    if (rootPassword === undefined) return ok(ids)
    const enabled = await enableAuth(endpoint, pki.etcdCa, rootPassword)
    return enabled.ok ? ok(ids) : enabled
  })
}
