/** Runs the embedded etcd member as a child process, with mutual TLS on the client and peer ports. */
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { hasErrorCode } from '../../lib/errors.ts'
import { formatUrl, isLocalAddress, isLoopback, urlHost } from '../../lib/net.ts'
import type { KeyPairPaths } from '../../pki/files.ts'
import { createEndpoint } from '../client/endpoint.ts'
import type { Endpoint } from '../client/endpoint.ts'
import { moveDataAside } from '../storage/data-dir.ts'
import { readDataVersion } from '../storage/local-member.ts'
import { formatMinorVersion, formatVersion } from '../version.ts'
import { migratePeerUrl } from './address-change.ts'
import { findEtcd } from './binary.ts'
import type { EtcdBinary } from './binary.ts'
import { buildMemberArgs } from './flags.ts'
import { createFormerPeerDetector, listenForFormerPeers } from './former-peers.ts'
import {
  EmbeddedEtcdError, formatRejoinHint, hasEmbeddedCluster, loadOrCreateIdentity, recordStart, verifyEmbeddedData,
  writeIdentity
} from './identity.ts'
import type { Identity } from './identity.ts'
import { describeExit, findConflictingPort, spawnEtcd, stopOrphan } from './spawn.ts'
import type { EtcdExit, EtcdProcess } from './spawn.ts'

/** Paths of PEM files. */
export interface EmbeddedFiles {
  readonly ca: string
  readonly server: KeyPairPaths
  readonly peer: KeyPairPaths
  readonly client: KeyPairPaths
}

export interface EmbeddedOptions {
  readonly dataDir: string
  readonly files: EmbeddedFiles
  /** The address at which other members reach this host. Used to bootstrap, and to migrate the peer URL. */
  readonly peerHost: string
  /** Aborts startup. */
  readonly signal: AbortSignal
  /** Called just before a new cluster is bootstrapped. A rejection prevents the bootstrap. */
  readonly onBootstrap: () => Promise<void>
  /** Receives each line of etcd's output. */
  readonly log: (line: string) => void
  /** Receives the cause of a startup delay, repeated every few seconds until etcd is serving. */
  readonly onDelay: (message: string) => void
}

export interface EmbeddedEtcd {
  readonly version: string
  readonly clientUrl: string
  readonly peerUrl: string
  /** False if etcd is running but not serving yet, for example because the cluster has no quorum. */
  readonly serving: boolean
  /** Resolves with a description of the exit if etcd exits unexpectedly. */
  readonly failed: Promise<string>
  /** Resolves with the address or ID of a peer that expects this host to be in a different cluster. */
  readonly foreignPeer: Promise<string>
  /** Sends SIGTERM, then SIGKILL after `graceMs`. SIGKILL is safe, because acknowledged writes are already on disk. */
  stop: (graceMs: number) => Promise<void>
}

/** A new member usually starts in under a second, but can take several on a slow disk or a busy machine. */
const BOOTSTRAP_TIMEOUT_MS = 60_000
/** A restarted member may be waiting for peers that are down. After this time, the server warns and starts anyway. */
const RESTART_TIMEOUT_MS = 10_000
const MAX_ATTEMPTS = 5
const STATUS_TIMEOUT_MS = 500
const POLL_INTERVAL_MS = 50
const REPORT_INTERVAL_MS = 5_000
const MEMBERSHIP_TIMEOUT_MS = 5_000
/** Enough for a single-member cluster, which has no leadership transfer to wait for. */
const MIGRATION_GRACE_MS = 5_000
/** Short, because the member is not serving yet. */
const ABORT_GRACE_MS = 800
const ABORTED_MESSAGE = 'startup was aborted before the embedded etcd was ready'

/**
 * Starts the embedded member. Bootstraps a new cluster only if there is no evidence of an existing one.
 * @throws EmbeddedEtcdError if etcd cannot or must not start
 * @throws EtcdDataError if existing data is unreadable
 */
export async function startEmbeddedEtcd (options: EmbeddedOptions): Promise<EmbeddedEtcd> {
  const { dataDir, signal } = options
  const etcdDir = join(dataDir, 'etcd')
  await mkdir(etcdDir, { recursive: true, mode: 0o700 })
  const serverPid = await stopOrphan(pidFile(dataDir), etcdDir)
  if (serverPid !== undefined) {
    throw new EmbeddedEtcdError(
      `data directory ${dataDir} is already in use by another server (process ${serverPid}). ` +
      'Stop that server, or use a different --data-dir',
      { code: 'DataDirInUse' }
    )
  }

  await verifyEmbeddedData(dataDir)
  const hasData = await hasEmbeddedCluster(dataDir)
  const identity = await loadOrCreateIdentity(dataDir, options.peerHost, hasData)
  const dataVersion = hasData ? await readDataVersion(etcdDir, identity.etcdVersion) : undefined
  const lookup = await findEtcd({ dataVersion })
  if (!lookup.ok) throw new EmbeddedEtcdError(lookup.message, { code: 'EtcdNotFound' })
  if (!hasData) {
    const { peerUrl } = identity
    await moveDataAside(etcdDir) // etcd would mistake the leftovers of a failed start for member data.
    if (hasFixedPort(peerUrl)) options.onDelay(`checking whether an existing cluster expects this host at ${peerUrl}`)
    await assertNoFormerPeers(dataDir, peerUrl, signal)
    await options.onBootstrap()
  }
  return runMember(options, lookup.etcd, identity, hasData)
}

/** Starts etcd, retrying with new ports if another process binds the chosen ones first. */
async function runMember (
  options: EmbeddedOptions,
  { path: binary, version }: EtcdBinary,
  initialIdentity: Identity,
  hasData: boolean
): Promise<EmbeddedEtcd> {
  const { dataDir, signal } = options
  const formerPeers = createFormerPeerDetector()
  const onLine = (line: string): void => {
    options.log(line)
    formerPeers.scanLine(line)
  }
  let identity = initialIdentity
  for (let attempt = 1; ; attempt++) {
    const { peerUrl } = identity
    const clientUrl = `https://127.0.0.1:${identity.clientPort}`
    const args = buildArgs(identity, clientUrl, options, hasData)
    const child = await spawnEtcd({ binary, args, pidFile: pidFile(dataDir), onLine })
    let exit: EtcdExit | undefined
    void child.exited.then(finalExit => { exit = finalExit })
    const deadlineMs = performance.now() + (hasData ? RESTART_TIMEOUT_MS : BOOTSTRAP_TIMEOUT_MS)
    const serving = await waitUntilServing(clientUrl, options, deadlineMs, () => exit !== undefined)
    if (signal.aborted) {
      await supervise(child).stop(ABORT_GRACE_MS)
      throw new EmbeddedEtcdError(ABORTED_MESSAGE, { code: 'StartAborted' })
    }
    if (serving || (exit === undefined && hasData)) {
      // Record the version only after a successful start, so that a failed upgrade can be rolled back.
      identity = await recordStart(dataDir, identity, formatMinorVersion(version))
      const newPeerUrl = serving ? await migratePeerUrl({
        peerUrl,
        peerHost: options.peerHost,
        connect: async () => connect(clientUrl, options.files),
        callOptions: { timeoutMs: MEMBERSHIP_TIMEOUT_MS, signal }
      }) : undefined
      if (newPeerUrl !== undefined) {
        await writeIdentity(dataDir, { ...identity, peerUrl: newPeerUrl })
        await supervise(child).stop(MIGRATION_GRACE_MS)
        return startEmbeddedEtcd(options)
      }
      return {
        version: formatVersion(version),
        clientUrl,
        peerUrl,
        serving,
        foreignPeer: formerPeers.detected,
        ...supervise(child)
      }
    }
    child.signal('SIGKILL')
    const finalExit = await child.exited
    const conflictingPort = findConflictingPort(finalExit)
    const needsPeerPort = hasData || hasFixedPort(peerUrl)
    if (needsPeerPort && conflictingPort === new URL(peerUrl).port) throw createPortInUseError(peerUrl)
    // Retry only after a port conflict, which choosing new ports can resolve.
    if (attempt === MAX_ATTEMPTS || conflictingPort === undefined) {
      throw new EmbeddedEtcdError(`cannot start the embedded etcd: ${describeExit(finalExit)}`, { code: 'EtcdExited' })
    }
    identity = await loadOrCreateIdentity(dataDir, options.peerHost, hasData)
  }
}

/**
 * Guards against split brain by listening for former peers before a bootstrap.
 * @throws EmbeddedEtcdError if an existing cluster expects this host, or if the check cannot run
 */
async function assertNoFormerPeers (dataDir: string, peerUrl: string, signal: AbortSignal): Promise<void> {
  const formerPeers = await listenForFormerPeers(peerUrl, signal).catch((error: unknown) => {
    if (!hasErrorCode(error, 'EADDRINUSE')) throw error
    if (hasFixedPort(peerUrl)) throw createPortInUseError(peerUrl)
    return [] // Another process has just bound the port. runMember will choose a new one.
  })
  if (signal.aborted) throw new EmbeddedEtcdError(ABORTED_MESSAGE, { code: 'StartAborted' })
  if (formerPeers.length === 0) return
  throw new EmbeddedEtcdError(
    'refusing to bootstrap a second cluster: this host has no etcd data, ' +
    `but an existing cluster (members at ${formerPeers.join(', ')}) expects this host as a member. ` +
    `${formatRejoinHint(dataDir, 'NAME', peerUrl)} ` +
    `To find NAME, run \`lockkeeper status\` on the other host and look for ${peerUrl}. ` +
    'If you no longer need that cluster, stop its members first.',
    { code: 'ExistingCluster' }
  )
}

async function connect (clientUrl: string, { ca, client }: EmbeddedFiles): Promise<Endpoint> {
  const [caPem, cert, key] = await Promise.all([ca, client.cert, client.key].map(async file => readFile(file)))
  return createEndpoint(clientUrl, { ca: caPem, cert, key })
}

/** Reports whether the peer port must not change. Only a member on loopback can choose a different port. */
function hasFixedPort (peerUrl: string): boolean {
  return !isLoopback(urlHost(peerUrl))
}

function createPortInUseError (peerUrl: string): EmbeddedEtcdError {
  return new EmbeddedEtcdError(
    `cannot start the embedded etcd: port ${new URL(peerUrl).port} is already in use. ` +
    'Stop the process that uses it. If that process is the etcd you want to serve, use --etcd-endpoints',
    { code: 'PortInUse' }
  )
}

function supervise (child: EtcdProcess): Pick<EmbeddedEtcd, 'failed' | 'stop'> {
  let isStopping = false
  return {
    failed: new Promise(resolve => {
      void child.exited.then(exit => { if (!isStopping) resolve(describeExit(exit)) })
    }),
    async stop (graceMs) {
      isStopping = true
      child.signal('SIGTERM')
      const killTimer = setTimeout(() => child.signal('SIGKILL'), graceMs)
      await child.exited
      clearTimeout(killTimer)
    }
  }
}

function pidFile (dataDir: string): string {
  return join(dataDir, 'etcd.pid')
}

function buildArgs (identity: Identity, clientUrl: string, options: EmbeddedOptions, hasData: boolean): string[] {
  const { name, peerUrl, clusterToken, clientPort } = identity
  const host = urlHost(peerUrl)
  const isLocal = isLocalAddress(host)
  // Advertise the member's address to remote clients. etcd also listens on loopback.
  const advertisedUrl = isLocal ? formatUrl('https', host, clientPort) : clientUrl
  const dataDir = join(options.dataDir, 'etcd')
  return [
    ...buildMemberArgs({ name, dataDir, peerUrl, clientUrl: advertisedUrl, tls: options.files }),
    // If the host's address has changed, etcd must still start so that its peer URL can be updated.
    ...isLocal ? [] : [`--listen-peer-urls=https://0.0.0.0:${new URL(peerUrl).port}`],
    `--initial-cluster=${name}=${peerUrl}`,
    `--initial-cluster-token=${clusterToken}`,
    // etcd ignores this flag if it has data. `existing` prevents a bootstrap if the data disappears in the meantime.
    `--initial-cluster-state=${hasData ? 'existing' : 'new'}`,
    // Queue entries and join records create revisions that are never read again.
    '--auto-compaction-mode=periodic',
    '--auto-compaction-retention=1h'
  ]
}

/** Polls until etcd is serving. Returns false if etcd exits, startup is aborted, or the deadline passes. */
async function waitUntilServing (
  clientUrl: string,
  { files, signal, onDelay }: EmbeddedOptions,
  deadlineMs: number,
  hasExited: () => boolean
): Promise<boolean> {
  const endpoint = await connect(clientUrl, files)
  let reportedAtMs = performance.now()
  try {
    while (!hasExited() && !signal.aborted && performance.now() < deadlineMs) {
      const status = await endpoint.unary('Maintenance.Status', {}, { timeoutMs: STATUS_TIMEOUT_MS, signal })
      if (status.ok) return true
      if (performance.now() - reportedAtMs >= REPORT_INTERVAL_MS) {
        reportedAtMs = performance.now()
        onDelay(status.failure.message)
      }
      await new Promise(resolve => setTimeout(resolve, POLL_INTERVAL_MS))
    }
    return false
  } finally {
    endpoint.close()
  }
}
