/** What the embedded member remembers from one start to the next, in `etcd.json` beside its data. */
import { readFile } from 'node:fs/promises'
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import writeFileAtomic from 'write-file-atomic'
import { errorMessage, hasErrorCode, LockkeeperError } from '../../lib/errors.ts'
import { isLoopback, formatUrl } from '../../lib/net.ts'
import { preferPort } from '../../lib/free-port.ts'
import { hasWal } from '../storage/data-dir.ts'
import { withRemediation } from '../storage/data-file.ts'
import { verifyData } from '../storage/local-member.ts'

/** The embedded etcd cannot run. The message says why, with etcd's last output. */
export class EmbeddedEtcdError extends LockkeeperError {
  override readonly name = 'EmbeddedEtcdError'
}

/** What must stay the same from one start to the next. */
export interface Identity {
  readonly name: string
  /** Recorded in the cluster's membership. */
  readonly peerUrl: string
  readonly clientPort: number
  /**
   * The `--initial-cluster-token`. etcd derives the cluster ID from it and the peer URLs, so with a fixed token two
   * clusters that were begun on the same port, one after the other, would have the same ID.
   */
  readonly clusterToken: string
  /** Whether it has served. From then on missing data means lost data, and is no reason to begin another cluster. */
  readonly formed: boolean
  /** The minor version of etcd that last ran on the data, such as `3.5`. */
  readonly etcdVersion?: string
}

/** etcd's registered ports, used when they are free: people look there first. */
const CLIENT_PORT = 2379
export const PEER_PORT = 2380
/** The name of the first member of a new cluster. */
export const EMBEDDED_MEMBER_NAME = 'lockkeeper'

/** Whether a cluster was begun there. A WAL alone does not prove it: etcd may have been stopped before it served. */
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
      `Otherwise run \`mv ${etcdDir} ${etcdDir}.damaged\` and rejoin the cluster. ${formatRejoinHint(dataDir, name, peerUrl)}`)
  }
}

/**
 * Reads the identity, or makes one for a member that has no data yet.
 * @param peerHost where other members reach this host
 * @throws EmbeddedEtcdError when the data or the identity was lost
 */
export async function loadOrCreateIdentity (dataDir: string, peerHost: string, hasData: boolean): Promise<Identity> {
  const etcdDir = join(dataDir, 'etcd')
  const known = await readIdentity(dataDir)
  if (hasData && known === undefined) {
    throw new EmbeddedEtcdError(
      `${identityFile(dataDir)} is missing or damaged, but ${etcdDir} has data: restore it. ${formatBootstrapHint(dataDir)}`,
      { code: 'IdentityLost' }
    )
  }
  if (!hasData && known?.formed === true) {
    throw new EmbeddedEtcdError(
      `${etcdDir} has lost its data, but its cluster may still run: restore the data. ` +
      `${formatRejoinHint(dataDir, known.name, known.peerUrl)} ${formatBootstrapHint(dataDir)}`
    )
  }
  const clientPort = await preferPort(known?.clientPort ?? CLIENT_PORT)
  // The client port may change, for only we know it. The peer port may not: it is recorded in the membership.
  const identity = hasData && known !== undefined
    ? { ...known, clientPort }
    : {
        name: EMBEDDED_MEMBER_NAME,
        peerUrl: formatUrl('https', peerHost, await choosePeerPort(peerHost, known)),
        clientPort,
        clusterToken: `lockkeeper-${randomUUID()}`,
        formed: false
      }
  await writeIdentity(dataDir, identity)
  return identity
}

/** Other hosts expect a member at etcd's usual port, even after its disk was replaced. On loopback each has its own. */
async function choosePeerPort (peerHost: string, known: Identity | undefined): Promise<number> {
  if (!isLoopback(peerHost)) return PEER_PORT
  return preferPort(known === undefined ? PEER_PORT : Number(new URL(known.peerUrl).port))
}

/** Notes that etcd runs on the data, and which version: from now on its loss is noticed, and so is an upgrade. */
export async function recordStart (dataDir: string, identity: Identity, etcdVersion: string): Promise<Identity> {
  if (identity.formed && identity.etcdVersion === etcdVersion) return identity
  const started = { ...identity, formed: true, etcdVersion }
  await writeIdentity(dataDir, started)
  return started
}

/** Tells how a host that has lost its data rejoins its cluster as the same member, and its server finds that member. */
export function formatRejoinHint (dataDir: string, name: string, peerUrl: string): string {
  const memberDir = join(dataDir, 'members', name)
  return 'To join it again: (1) Stop this server. (2) On the host of another member, ' +
    'run `lockkeeper serve --listen :9443`, unless a server runs there, and ' +
    `\`lockkeeper token create --node ${name}\`. ` +
    `If that host has no keys of the CAs, add --pki-dir with a copy of ${join(dataDir, 'pki')}. ` +
    `(3) Here, run \`lockkeeper join --data-dir ${memberDir} --name ${name} --peer-url ${peerUrl} TOKEN\`. ` +
    '(4) When that is a voter, start this server again too.'
}

/** Names the whole directory: users need not know which of the files keep a new cluster from being begun. */
export function formatBootstrapHint (dataDir: string): string {
  return `Only if that cluster is gone for good: to create a new one, move everything in ${dataDir} away.`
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

export async function writeIdentity (dataDir: string, identity: Identity): Promise<void> {
  await writeFileAtomic(identityFile(dataDir), `${JSON.stringify(identity, undefined, 2)}\n`, { mode: 0o600 })
}
