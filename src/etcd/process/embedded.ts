/** The embedded default: an etcd member of our own, run as a child process with mutual TLS on both ports. */
import { mkdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { urlHost, isLoopback, isLocalAddress, formatUrl } from '../../lib/net.ts'
import { findEtcd } from './binary.ts'
import type { EtcdBinary } from './binary.ts'
import { listenForFormerPeers, createFormerPeerDetector } from './former-peers.ts'
import { moveDataAside } from '../storage/data-dir.ts'
import { createEndpoint } from '../client/endpoint.ts'
import type { Endpoint } from '../client/endpoint.ts'
import { buildMemberArgs } from './flags.ts'
import type { KeyFiles } from './flags.ts'
import {
  EmbeddedEtcdError, hasEmbeddedCluster, loadOrCreateIdentity, recordStart, verifyEmbeddedData, formatRejoinHint, writeIdentity
} from './identity.ts'
import type { Identity } from './identity.ts'
import { migratePeerUrl } from './address-change.ts'
import { readDataVersion } from '../storage/local-member.ts'
import { spawnEtcd, findConflictingPort, stopOrphan, describeExit } from './spawn.ts'
import type { EtcdExit, EtcdProcess } from './spawn.ts'
import { formatVersion, formatMinorVersion } from '../version.ts'

/** PEM files. */
export interface EmbeddedFiles {
  readonly ca: string
  readonly server: KeyFiles
  readonly peer: KeyFiles
  readonly client: KeyFiles
}

export interface EmbeddedOptions {
  readonly dataDir: string
  readonly files: EmbeddedFiles
  /** Where other members reach this host. Used at the first start, or to move a member off loopback. */
  readonly peerHost: string
  /** Aborts the start. */
  readonly signal: AbortSignal
  /** Called right before a new cluster is begun; an error prevents that. */
  readonly onBootstrap: () => Promise<void>
  /** Gets each line that etcd writes. */
  readonly log: (line: string) => void
  /** Gets the reason for a delay, at the start and every few seconds until etcd serves. */
  readonly onDelay: (why: string) => void
}

export interface EmbeddedEtcd {
  readonly version: string
  readonly clientUrl: string
  readonly peerUrl: string
  /** False when it runs but does not serve yet, for instance because its cluster has no quorum. */
  readonly serving: boolean
  /** Resolves with the reason when it ends by itself. */
  readonly failed: Promise<string>
  /** Resolves with the address or ID of a member of another cluster that takes this member for one of its own. */
  readonly foreignPeer: Promise<string>
  /** Stops it, with SIGKILL after `patienceMs`. That loses nothing: what etcd has acknowledged is on disk. */
  stop: (patienceMs: number) => Promise<void>
}

/** A new member needs well under a second, but several on a slow disk or a busy machine. */
const FIRST_START_MS = 60_000
/** A member with data may wait for others that are down. The server then starts without it, and says so. */
const RESTART_MS = 10_000
const MAX_TRIES = 5
const STATUS_TIMEOUT_MS = 500
const LOOK_EVERY_MS = 50
const TELL_EVERY_MS = 5_000
/** For reading and changing the membership. */
const CALL_TIMEOUT_MS = 5_000
/** Enough for a single member, which has nobody to hand its leadership to. */
const MOVE_STOP_MS = 5_000
/** For a member that does not serve yet. */
const STOP_MS = 800
const STOPPED = 'stopped before the embedded etcd served'

/** @throws EmbeddedEtcdError, EtcdDataError */
export async function startEmbeddedEtcd (options: EmbeddedOptions): Promise<EmbeddedEtcd> {
  const { dataDir, signal } = options
  const etcdDir = join(dataDir, 'etcd')
  await mkdir(etcdDir, { recursive: true, mode: 0o700 })
  const owner = await stopOrphan(pidFile(dataDir), etcdDir)
  if (owner !== undefined) {
    throw new EmbeddedEtcdError(
      `a server (process ${owner}) runs with this data directory already: ${dataDir}; ` +
      'stop it, or use another --data-dir'
    )
  }

  await verifyEmbeddedData(dataDir)
  const hasData = await hasEmbeddedCluster(dataDir)
  const identity = await loadOrCreateIdentity(dataDir, options.peerHost, hasData)
  const ranBefore = hasData ? await readDataVersion(etcdDir, identity.etcdVersion) : undefined
  const found = await findEtcd({ dataVersion: ranBefore })
  if (!found.ok) throw new EmbeddedEtcdError(found.message)
  if (!hasData) {
    const { peerUrl } = identity
    await moveDataAside(etcdDir) // What a failed start has left would be taken for data.
    if (isFixed(peerUrl)) options.onDelay(`first checking at ${peerUrl} whether an existing cluster expects this host`)
    await refuseSecondCluster(dataDir, peerUrl, signal)
    await options.onBootstrap()
  }
  return runMember(options, found.etcd, identity, hasData)
}

/** Starts etcd, on other ports when another program has taken the chosen ones meanwhile. */
async function runMember (
  options: EmbeddedOptions,
  { path: binary, version }: EtcdBinary,
  firstIdentity: Identity,
  hasData: boolean
): Promise<EmbeddedEtcd> {
  const { dataDir, signal } = options
  const callers = createFormerPeerDetector()
  const onLine = (line: string): void => {
    options.log(line)
    callers.scanLine(line)
  }
  let identity = firstIdentity
  for (let tries = 1; ; tries++) {
    const { peerUrl } = identity
    const clientUrl = `https://127.0.0.1:${identity.clientPort}`
    const args = flags(identity, clientUrl, options, hasData)
    const child = await spawnEtcd({ binary, args, pidFile: pidFile(dataDir), onLine })
    let end: EtcdExit | undefined
    void child.exited.then(how => { end = how })
    const limitMs = performance.now() + (hasData ? RESTART_MS : FIRST_START_MS)
    const serving = await serves(clientUrl, options, limitMs, () => end !== undefined)
    if (signal.aborted) {
      await supervise(child).stop(STOP_MS)
      throw new EmbeddedEtcdError(STOPPED)
    }
    if (serving || (end === undefined && hasData)) {
      // Only now: after an upgrade that fails, the former version must still be accepted.
      identity = await recordStart(dataDir, identity, formatMinorVersion(version))
      const movedTo = serving ? await migratePeerUrl({
        peerUrl,
        peerHost: options.peerHost,
        connect: async () => connect(clientUrl, options.files),
        call: { timeoutMs: CALL_TIMEOUT_MS, signal }
      }) : undefined
      if (movedTo !== undefined) {
        await writeIdentity(dataDir, { ...identity, peerUrl: movedTo })
        await supervise(child).stop(MOVE_STOP_MS)
        return startEmbeddedEtcd(options)
      }
      return {
        version: formatVersion(version),
        clientUrl,
        peerUrl,
        serving,
        foreignPeer: callers.detected,
        ...supervise(child)
      }
    }
    child.signal('SIGKILL')
    const how = await child.exited
    const taken = findConflictingPort(how)
    const needsPeerPort = hasData || isFixed(peerUrl)
    if (needsPeerPort && taken === new URL(peerUrl).port) throw new EmbeddedEtcdError(whoHas(peerUrl))
    // A taken port was free when we chose it: choose again.
    if (tries === MAX_TRIES || taken === undefined) {
      throw new EmbeddedEtcdError(`the embedded etcd did not start: ${describeExit(how)}`)
    }
    identity = await loadOrCreateIdentity(dataDir, options.peerHost, hasData)
  }
}

/** @throws EmbeddedEtcdError when an existing cluster misses this host, or that cannot be checked */
async function refuseSecondCluster (dataDir: string, peerUrl: string, signal: AbortSignal): Promise<void> {
  const others = await listenForFormerPeers(peerUrl, signal).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'EADDRINUSE') throw error
    if (isFixed(peerUrl)) throw new EmbeddedEtcdError(whoHas(peerUrl))
    return [] // Taken since we chose it; etcd will get another one.
  })
  if (signal.aborted) throw new EmbeddedEtcdError(STOPPED)
  if (others.length === 0) return
  throw new EmbeddedEtcdError(
    'no second cluster is created: there is no data here, ' +
    `but an existing cluster (members at ${others.join(', ')}) expects this host as a member. ` +
    `${formatRejoinHint(dataDir, 'NAME', peerUrl)} For NAME, see \`lockkeeper status\` there: it is the member at ${peerUrl}. ` +
    'If you no longer need that cluster, stop its members first.'
  )
}

async function connect (clientUrl: string, { ca, client }: EmbeddedFiles): Promise<Endpoint> {
  const [caPem, cert, key] = await Promise.all([ca, client.cert, client.key].map(async file => readFile(file)))
  return createEndpoint(clientUrl, { ca: caPem, cert, key })
}

/** An address on loopback may get another port; one that other hosts know may not. */
function isFixed (peerUrl: string): boolean {
  return !isLoopback(urlHost(peerUrl))
}

function whoHas (peerUrl: string): string {
  return `port ${new URL(peerUrl).port} is taken by another program, and the embedded etcd needs it: ` +
    'stop that program. If it is the etcd that you want to serve, use --etcd-endpoints'
}

function supervise (child: EtcdProcess): Pick<EmbeddedEtcd, 'failed' | 'stop'> {
  let isStopping = false
  return {
    failed: new Promise(resolve => {
      void child.exited.then(end => { if (!isStopping) resolve(describeExit(end)) })
    }),
    async stop (patienceMs) {
      isStopping = true
      child.signal('SIGTERM')
      const impatience = setTimeout(() => child.signal('SIGKILL'), patienceMs)
      await child.exited
      clearTimeout(impatience)
    }
  }
}

function pidFile (dataDir: string): string {
  return join(dataDir, 'etcd.pid')
}

function flags (identity: Identity, clientUrl: string, options: EmbeddedOptions, hasData: boolean): string[] {
  const { name, peerUrl, clusterToken, clientPort } = identity
  const host = urlHost(peerUrl)
  const isHere = isLocalAddress(host)
  // Clients on other hosts use the member's address; it also listens on loopback.
  const advertised = isHere ? formatUrl('https', host, clientPort) : clientUrl
  const dataDir = join(options.dataDir, 'etcd')
  return [
    ...buildMemberArgs({ name, dataDir, peerUrl, clientUrl: advertised, tls: options.files }),
    // It has to run before the membership can be told of its new address.
    ...isHere ? [] : [`--listen-peer-urls=https://0.0.0.0:${new URL(peerUrl).port}`],
    `--initial-cluster=${name}=${peerUrl}`,
    `--initial-cluster-token=${clusterToken}`,
    // etcd ignores this when it has data. With `existing` it begins no new cluster should the data be gone by then.
    `--initial-cluster-state=${hasData ? 'existing' : 'new'}`,
    // Every place in the queue and every record makes revisions, which are not needed later.
    '--auto-compaction-mode=periodic',
    '--auto-compaction-retention=1h'
  ]
}

/** Waits until etcd answers. @returns false when it has ended, the start is aborted, or `limitMs` has come */
async function serves (
  clientUrl: string,
  { files, signal, onDelay }: EmbeddedOptions,
  limitMs: number,
  hasEnded: () => boolean
): Promise<boolean> {
  const endpoint = await connect(clientUrl, files)
  let toldAtMs = performance.now()
  try {
    while (!hasEnded() && !signal.aborted && performance.now() < limitMs) {
      const status = await endpoint.unary('Maintenance.Status', {}, { timeoutMs: STATUS_TIMEOUT_MS, signal })
      if (status.ok) return true
      if (performance.now() - toldAtMs >= TELL_EVERY_MS) {
        toldAtMs = performance.now()
        onDelay(status.failure.message)
      }
      await new Promise(resolve => setTimeout(resolve, LOOK_EVERY_MS))
    }
    return false
  } finally {
    endpoint.close()
  }
}
