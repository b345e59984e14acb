/**
 * Bootstraps a standalone cluster by creating the member directory of its first member.
 *
 * This is the only code that runs etcd with `--initial-cluster-state=new`. That etcd listens on private loopback ports
 * and is stopped again before the directory is committed. The joiner then starts the member like any other.
 */
import { randomUUID } from 'node:crypto'
import { mkdir, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { hexId, memberId } from '../admission/rules/types.ts'
import { updateSettings } from '../admission/state/settings.ts'
import { certTtlMs, isEtcdSettingName } from '../config/settings.ts'
import type { Settings } from '../config/settings.ts'
import type { EtcdConnection } from '../etcd/connect.ts'
import type { EtcdBinary } from '../etcd/process/binary.ts'
import { buildMemberArgs, parseFlags } from '../etcd/process/flags.ts'
import { listenForFormerPeers } from '../etcd/process/former-peers.ts'
import { describeExit, spawnEtcd, stopOrphan } from '../etcd/process/spawn.ts'
import { hasWal, moveDataAside } from '../etcd/storage/data-dir.ts'
import { readLocalMember } from '../etcd/storage/local-member.ts'
import { formatMinorVersion } from '../etcd/version.ts'
import { LockkeeperError } from '../lib/errors.ts'
import { findFreePort } from '../lib/free-port.ts'
import { formatUrl, urlHost } from '../lib/net.ts'
import { MEMBER_PROFILE } from '../pki/certificates.ts'
import type { ClusterPki } from '../pki/cluster-pki.ts'
import { readPair } from '../pki/files.ts'
import { clusterCaFiles } from '../pki/layout.ts'
import { ensureLeaf, localNames } from '../pki/leaf.ts'
import { clusterPkiPath, memberCaFiles, memberLeafFiles, storeCas } from './certificates.ts'
import { selectSharedFlags, writeClusterCache } from './cluster-cache.ts'
import { buildMemberConfig } from './config.ts'
import type { ExtraFlags } from './config.ts'
import { etcdPidPath, findEtcdDataDir, lockMemberDir } from './directory.ts'
import { JoinError } from './errors.ts'
import { selectBinary } from './phases/inspect.ts'
import { checkEtcdConfig } from './preflight/etcd-config.ts'
import type { RejoinCommand } from './remediation.ts'
import { sleepUnlessAborted } from './retry.ts'
import { isMemberDirReserved, removeMemberFile, writeMemberFile } from './state-file.ts'
import type { ActiveMember, MemberFile } from './state-file.ts'
import { withMemberEtcd } from './sync.ts'
import { chooseClientUrl } from './urls.ts'

/** A new member usually starts in under a second, but can take much longer on a slow disk or a busy machine. */
const START_TIMEOUT_MS = 60_000
const STOP_TIMEOUT_MS = 10_000
const CALL_TIMEOUT_MS = 1_000
const POLL_INTERVAL_MS = 50

export interface BootstrapSpec {
  readonly dataDir: string
  readonly name: string
  readonly peerUrl: string
  readonly settings: Settings
  readonly pki: ClusterPki
  readonly etcdBinary?: string | undefined
}

/** Bootstrapping could create a second cluster. */
export class BootstrapRefusedError extends LockkeeperError {
  override readonly name = 'BootstrapRefusedError'

  constructor (code: string, message: string) {
    super(`refusing to bootstrap: ${message}`, { code })
  }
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
export function canBootstrapIn (dataDir: string): boolean {
  return !hasWal(findEtcdDataDir(dataDir)) && (!isMemberDirReserved(dataDir) || hasWal(stagingPath(dataDir)))
}

/** Within etcd's data directory, because that may be a mount point. */
function stagingPath (dataDir: string): string {
  return join(dataDir, 'etcd', 'bootstrap')
}

/**
 * Checks that the first member can start, and that no existing cluster expects this host. Changes nothing.
 * @throws MemberUsageError if etcd could not start
 * @throws BootstrapRefusedError if members of an existing cluster connect to the peer port
 */
export async function checkCanBootstrap (
  { dataDir, name, peerUrl, settings, etcdBinary }: Omit<BootstrapSpec, 'pki'>,
  extraFlags: ExtraFlags,
  rejoinCommand: RejoinCommand,
  signal: AbortSignal
): Promise<void> {
  const member: MemberFile = { node: name, peerUrl, clientUrl: await chooseClientUrl(peerUrl), phase: 'intended' }
  const sharedFlags = selectSharedFlags({ standalone: true }, settings)
  const initialCluster = [`${name}=${peerUrl}`]
  const config = buildMemberConfig({ dataDir, extraFlags }, member, undefined, { sharedFlags, initialCluster })
  await checkEtcdConfig((await selectBinary(etcdBinary)).path, config)
  const [listenUrl = peerUrl] = extraFlags.values.has('listen-peer-urls') ? config.listenPeerUrls : []
  const formerPeers = await listenForFormerPeers(listenUrl, signal)
  signal.throwIfAborted()
  if (formerPeers.length === 0) return
  throw new BootstrapRefusedError('ExistingCluster', 'this host has no etcd data, but an existing cluster ' +
    `(members at ${formerPeers.join(', ')}) expects it as a member. To rejoin, run \`lockkeeper token create\` on ` +
    `another node, and then \`lockkeeper ${rejoinCommand} --name ${name} --peer-url ${peerUrl} TOKEN\` here. ` +
    'If you no longer need that cluster, stop its members first')
}

/**
 * Creates a new cluster whose only member is stopped. Call {@link checkCanBootstrap} first. If this function fails or
 * is killed, it can be run again: no client has seen the cluster, so the next attempt starts over.
 * @throws BootstrapRefusedError if the directory already has a member
 * @throws LockkeeperError if etcd fails to start
 */
export async function bootstrapCluster (spec: BootstrapSpec, signal: AbortSignal): Promise<void> {
  const { dataDir, peerUrl, settings, pki } = spec
  const { release } = await lockMemberDir({ dataDir })
  try {
    if (!canBootstrapIn(dataDir)) throw new BootstrapRefusedError('DataExists', `${dataDir} already contains a member`)
    const stagingDir = stagingPath(dataDir)
    await stopOrphan(etcdPidPath(dataDir), stagingDir)
    await removeMemberFile(dataDir)
    await rm(stagingDir, { recursive: true, force: true })
    await mkdir(stagingDir, { recursive: true, mode: 0o700 })

    await storeCas(dataDir, { ca: pki.etcdCa, clusterCa: pki.clusterCa })
    const profile = { ...MEMBER_PROFILE, names: localNames([urlHost(peerUrl)]), ttlMs: certTtlMs(settings) }
    await ensureLeaf(memberLeafFiles(dataDir), pki.etcdCa, profile)
    const binary = await selectBinary(spec.etcdBinary)
    const member = await describeFirstMember(spec, pki.clusterCa.cert)
    const ids = await createData(spec, member, binary, signal)
    await writeClusterCache(dataDir, { settings, servers: [], standalone: true })
    await writeMemberFile(dataDir, { ...member, ...ids, etcdVersion: formatMinorVersion(binary.version) })

    await moveDataAside(join(dataDir, 'etcd')) // A failed start can leave a database without a WAL.
    await rename(join(stagingDir, 'member'), join(dataDir, 'etcd', 'member')) // This commits the bootstrap.
    await rm(stagingDir, { recursive: true })
  } finally {
    release()
  }
}

/**
 * Writes the state file for the only member of a cluster, whose data and CA keys are already in place, as after
 * `etcdutl snapshot restore`. The joiner refuses to adopt such data, because only an operator can tell that it is not a
 * second cluster.
 * @throws BootstrapRefusedError if the CA keys are missing, or the data has other members
 */
export async function claimRestoredData (dataDir: string): Promise<void> {
  const stored = await readLocalMember(findEtcdDataDir(dataDir))
  const clusterCa = await readPair(clusterCaFiles(clusterPkiPath(dataDir)))
  const [peerUrl] = stored?.peerUrls ?? []
  if (stored?.otherPeerUrls.length !== 0 || peerUrl === undefined || clusterCa === undefined) {
    throw new BootstrapRefusedError('DataExists', `${dataDir} already contains etcd data. See docs/backup.md`)
  }
  const member = await describeFirstMember({ dataDir, name: stored.name, peerUrl }, clusterCa.cert)
  await writeMemberFile(dataDir, { ...member, memberId: stored.id, clusterId: stored.clusterId })
}

async function describeFirstMember (
  { dataDir, name, peerUrl }: Pick<BootstrapSpec, 'dataDir' | 'name' | 'peerUrl'>, serverCa: string
): Promise<ActiveMember> {
  const clientUrl = await chooseClientUrl(peerUrl)
  return {
    node: name,
    peerUrl,
    clientUrl,
    phase: 'joined',
    standalone: true,
    server: { urls: [], ca: serverCa },
    etcd: { endpoint: clientUrl, ca: memberCaFiles(dataDir).cert, ...memberLeafFiles(dataDir) }
  }
}

type Ids = Pick<MemberFile, 'memberId' | 'clusterId'>

/** Runs etcd in the staging directory until it has stored the settings. Returns the hexadecimal IDs. */
async function createData (
  { dataDir, name, peerUrl, settings }: BootstrapSpec, member: ActiveMember, binary: EtcdBinary, signal: AbortSignal
): Promise<Ids> {
  const privateUrl = async (): Promise<string> => formatUrl('https', '127.0.0.1', await findFreePort())
  const endpoint = await privateUrl()
  const leaf = memberLeafFiles(dataDir)
  const tls = { ca: memberCaFiles(dataDir).cert, server: leaf, peer: leaf }
  const args = [
    ...buildMemberArgs({ name, dataDir: stagingPath(dataDir), peerUrl, clientUrl: member.clientUrl, tls }),
    `--listen-client-urls=${endpoint}`,
    `--listen-peer-urls=${await privateUrl()}`,
    `--initial-cluster=${name}=${peerUrl}`,
    '--initial-cluster-state=new',
    // etcd derives the cluster ID from this token and the peer URL. Successive clusters must not share an ID.
    `--initial-cluster-token=lockkeeper-${randomUUID()}`
  ]
  const child = await spawnEtcd({ binary: binary.path, args, pidFile: etcdPidPath(dataDir), onLine: () => undefined })
  const running = new AbortController()
  void child.exited.then(exit => { running.abort(new LockkeeperError(describeExit(exit), { code: 'EtcdExited' })) })
  try {
    const stopped = AbortSignal.any([signal, running.signal])
    return await withMemberEtcd(member.etcd, [endpoint], async etcd => storeSettings(etcd, settings, stopped))
  } finally {
    // A clean shutdown flushes the database, from which the joiner reads the member's identity.
    child.signal('SIGTERM')
    const killTimer = setTimeout(() => { child.signal('SIGKILL') }, STOP_TIMEOUT_MS)
    await child.exited
    clearTimeout(killTimer)
  }
}

async function storeSettings (etcd: EtcdConnection, settings: Settings, signal: AbortSignal): Promise<Ids> {
  const deadlineMs = performance.now() + START_TIMEOUT_MS
  for (;;) {
    signal.throwIfAborted()
    const list = await etcd.membership.readLocal({ timeoutMs: CALL_TIMEOUT_MS, signal })
    const stored = list.ok ? await updateSettings(etcd.store, () => settings) : list
    const [self] = list.ok ? list.value.members : []
    if (list.ok && stored.ok && self !== undefined) {
      return { memberId: hexId(self.id), clusterId: hexId(memberId(list.value.clusterId)) }
    }
    if (!stored.ok && performance.now() >= deadlineMs) {
      throw new JoinError('Timeout', `cannot bootstrap: etcd did not become ready: ${stored.failure.message}`)
    }
    await sleepUnlessAborted(POLL_INTERVAL_MS, signal)
  }
}
