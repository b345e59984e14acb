/** Persists the embedded member's identity across restarts, in `etcd.json` next to its data. */
import { randomUUID } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { errorMessage, hasErrorCode, LockkeeperError } from '../../lib/errors.ts'
import { preferPort } from '../../lib/free-port.ts'
import { formatUrl, isLoopback } from '../../lib/net.ts'
import { hasWal } from '../storage/data-dir.ts'
import { withRemediation } from '../storage/data-file.ts'
import { verifyData } from '../storage/local-member.ts'

/** The embedded etcd cannot start. If etcd itself failed, the message includes its output. */
export class EmbeddedEtcdError extends LockkeeperError {
  override readonly name = 'EmbeddedEtcdError'
}

/** The contents of `etcd.json`. */
export interface Identity {
  readonly name: string
  /** Recorded in the cluster's membership. */
  readonly peerUrl: string
  readonly clientPort: number
  /**
   * The `--initial-cluster-token`. etcd derives the cluster ID from this token and the peer URLs, so a fixed token
   * would give the same ID to successive clusters on the same port.
   */
  readonly clusterToken: string
  /** Whether etcd has ever served requests. If so, missing data means data loss and must not trigger a bootstrap. */
  readonly formed: boolean
  /** The minor version of etcd that last ran on the data, such as `3.5`. */
  readonly etcdVersion?: string
}

/** etcd's well-known ports, preferred if they are free. */
const CLIENT_PORT = 2379
export const PEER_PORT = 2380
/** The name of the first member of a new cluster. */
export const EMBEDDED_MEMBER_NAME = 'lockkeeper'

/**
 * Reports whether a cluster was bootstrapped in this directory. A WAL alone is not proof, because etcd may have been
 * stopped before it began serving.
 * @throws EmbeddedEtcdError or EtcdDataError if the files are inaccessible
 */
export async function hasEmbeddedCluster (dataDir: string): Promise<boolean> {
  return hasWal(join(dataDir, 'etcd')) && (await readIdentity(dataDir))?.formed !== false
}

/**
 * Checks that the embedded member's data, if it has any, is readable.
 * @throws EtcdDataError with recovery instructions
 */
export async function verifyEmbeddedData (dataDir: string): Promise<void> {
  if (!await hasEmbeddedCluster(dataDir)) return
  const etcdDir = join(dataDir, 'etcd')
  try {
    await verifyData(etcdDir)
  } catch (error) {
    const { name = EMBEDDED_MEMBER_NAME, peerUrl = 'URL' } = await readIdentity(dataDir) ?? {}
    throw withRemediation(error,
      'If the cluster has no quorum without this member, restore a backup (docs/backup.md). ' +
      `Otherwise run \`mv ${etcdDir} ${etcdDir}.corrupt\` and rejoin. ${formatRejoinHint(dataDir, name, peerUrl)}`)
  }
}

/**
 * Loads the member's identity, or creates one if the member has no data yet.
 * @param peerHost the address at which other members reach this host
 * @throws EmbeddedEtcdError if the data is lost, or the identity is lost or unreadable
 */
export async function loadOrCreateIdentity (dataDir: string, peerHost: string, hasData: boolean): Promise<Identity> {
  const etcdDir = join(dataDir, 'etcd')
  const stored = await readIdentity(dataDir)
  if (hasData && stored === undefined) {
    throw new EmbeddedEtcdError(
      `${identityFile(dataDir)} is missing or corrupt, but ${etcdDir} contains data. Restore the file. ` +
      formatBootstrapHint(dataDir),
      { code: 'IdentityLost' }
    )
  }
  if (!hasData && stored?.formed === true) {
    throw new EmbeddedEtcdError(
      `the data in ${etcdDir} is missing, but its cluster may still be running. Restore the data, or rejoin. ` +
      `${formatRejoinHint(dataDir, stored.name, stored.peerUrl)} ${formatBootstrapHint(dataDir)}`,
      { code: 'DataLost' }
    )
  }
  const clientPort = await preferPort(stored?.clientPort ?? CLIENT_PORT)
  // Only this server uses the client port, so it can change. The peer port is fixed by the cluster's membership.
  const identity = hasData && stored !== undefined
    ? { ...stored, clientPort }
    : {
        name: EMBEDDED_MEMBER_NAME,
        peerUrl: formatUrl('https', peerHost, await choosePeerPort(peerHost, stored)),
        clientPort,
        clusterToken: `lockkeeper-${randomUUID()}`,
        formed: false
      }
  await writeIdentity(dataDir, identity)
  return identity
}

/** Remote peers expect the well-known port, even after a disk replacement. On loopback, any free port works. */
async function choosePeerPort (peerHost: string, stored: Identity | undefined): Promise<number> {
  if (!isLoopback(peerHost)) return PEER_PORT
  return preferPort(stored === undefined ? PEER_PORT : Number(new URL(stored.peerUrl).port))
}

/** Records a successful start and the etcd minor version, so that later starts can detect data loss and upgrades. */
export async function recordStart (dataDir: string, identity: Identity, etcdVersion: string): Promise<Identity> {
  if (identity.formed && identity.etcdVersion === etcdVersion) return identity
  const updated = { ...identity, formed: true, etcdVersion }
  await writeIdentity(dataDir, updated)
  return updated
}

/** Returns instructions for rejoining after data loss, using a member directory that the server will discover. */
export function formatRejoinHint (dataDir: string, name: string, peerUrl: string): string {
  const memberDir = join(dataDir, 'members', name)
  return 'To join the cluster again: (1) Stop this server. (2) On the host of another member, ' +
    'run `lockkeeper serve --listen :9443` unless a server is already running, then ' +
    `\`lockkeeper token create --node ${name}\`. ` +
    `If that host does not have the CA keys, add --pki-dir with a copy of ${join(dataDir, 'pki')}. ` +
    `(3) On this host, run \`lockkeeper join --data-dir ${memberDir} --name ${name} ` +
    `--peer-url ${peerUrl} TOKEN\`. ` +
    '(4) Once the member is a voter, start this server again.'
}

/** Returns instructions for starting over. They name the whole directory, since several files can block a bootstrap. */
export function formatBootstrapHint (dataDir: string): string {
  return `To bootstrap a new cluster instead, move everything out of ${dataDir}. ` +
    'Do this only if the old cluster is permanently gone.'
}

function identityFile (dataDir: string): string {
  return join(dataDir, 'etcd.json')
}

/**
 * Reads the identity file. Returns undefined if it is missing or is not valid JSON.
 * @throws EmbeddedEtcdError on any other read error, because the file may be intact
 */
async function readIdentity (dataDir: string): Promise<Identity | undefined> {
  const path = identityFile(dataDir)
  try {
    return JSON.parse(await readFile(path, 'utf8')) as Identity
  } catch (cause) {
    if (cause instanceof SyntaxError || hasErrorCode(cause, 'ENOENT')) return undefined
    throw new EmbeddedEtcdError(`cannot read ${path}: ${errorMessage(cause)}`, { code: 'IdentityUnreadable', cause })
  }
}

/** Writes the identity file atomically. */
export async function writeIdentity (dataDir: string, identity: Identity): Promise<void> {
  await writeFileAtomic(identityFile(dataDir), `${JSON.stringify(identity, undefined, 2)}\n`, { mode: 0o600 })
}
