/** Guards against split brain: a server bootstraps a cluster only if there is no evidence of an existing one. */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { FastifyBaseLogger } from 'fastify'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import type { ServeFlags } from '../config/options.ts'
import {
  EMBEDDED_MEMBER_NAME, formatBootstrapHint, formatRejoinHint, hasEmbeddedCluster, PEER_PORT
} from '../etcd/process/identity.ts'
import { hasErrorCode, ignoreNotFound, LockkeeperError } from '../lib/errors.ts'
import { formatUrl } from '../lib/net.ts'
import { findPathOwner } from '../lib/path-owner.ts'
import { isRoot } from '../lib/privileges.ts'
import { clusterPkiPath, memberCaFiles } from '../member/certificates.ts'
import { isMemberDirLocked, readMoveAsideId } from '../member/directory.ts'
import { isMemberDirReserved, memberFilePath, readMemberFile } from '../member/state-file.ts'
import type { MemberFile } from '../member/state-file.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import type { ReceivedCas } from '../pki/server-pki.ts'
import { readServerFile } from './state-file.ts'

export interface ExistingCluster {
  readonly access: EtcdAccess
  /** Set if the local member received the CA keys when it joined. */
  readonly receivedCas?: ReceivedCas
}

/**
 * Returns the cluster specified by --etcd-endpoints, or else the cluster that a local member has joined.
 * @returns undefined if the server should run the embedded etcd
 * @throws UsageError if the --etcd-* options are inconsistent; see also {@link findJoinedCluster}
 */
export async function findExistingCluster (
  flags: ServeFlags, logger: FastifyBaseLogger
): Promise<ExistingCluster | undefined> {
  const access = parseEtcdAccess(flags)
  if (access !== undefined) return { access }
  const cluster = await findJoinedCluster(flags.dataDir)
  if (cluster !== undefined) {
    const { endpoints } = cluster.access
    logger.info({ event: 'serving-joined-cluster', endpoints }, 'serving the cluster of the local member')
  }
  return cluster
}

/**
 * Returns the cluster that a member on this host has joined.
 * @param dataDir the server's data directory
 * @returns undefined if there is no such member, or the server already has an embedded cluster
 * @throws LockkeeperError if a local member is still joining a cluster or has left one. In that case, only an
 *   operator may decide to bootstrap.
 */
export async function findJoinedCluster (dataDir: string): Promise<ExistingCluster | undefined> {
  if (await hasEmbeddedCluster(dataDir)) return undefined
  const membersDir = join(dataDir, 'members')
  // An unreadable directory is fatal, because it may hide a member that has joined a cluster.
  const names = await readdir(membersDir).catch(ignoreNotFound) ?? []
  // The units in deploy/systemd use /var/lib/etcd next to /var/lib/lockkeeper.
  const serviceDir = join(dirname(dataDir), 'etcd')
  let refusal: LockkeeperError | undefined
  for (const directory of [...names.map(name => join(membersDir, name)), serviceDir]) {
    const member = await readTrustedMember(directory)
    // Under systemd, no joiner is running to record the promotion, so the phase remains `started`.
    if (member?.etcd !== undefined && (member.phase === 'started' || member.phase === 'joined')) {
      const { endpoint, ...files } = member.etcd
      const access = { endpoints: [endpoint], ...files }
      const receivedCas = { etcdCa: memberCaFiles(directory), clusterPkiDir: clusterPkiPath(directory) }
      return existsSync(receivedCas.etcdCa.key) ? { access, receivedCas } : { access }
    }
    if (member?.phase === 'left') {
      const memberId = await readMoveAsideId(directory)
      refusal ??= bootstrapRefusal('LocalMemberLeft', `member ${member.node} left an existing cluster. ` +
      `To rejoin, run \`lockkeeper join --data-dir ${directory} --move-aside ${memberId} TOKEN\`. ` +
      `To bootstrap a new cluster instead, move ${directory} aside`)
      continue
    }
    const isJoining = member?.phase === 'admitted' || (directory === serviceDir && isMemberDirReserved(directory)) ||
      await isMemberDirLocked(directory).catch(ignoreInaccessible) === true
    if (isJoining) {
      refusal ??= bootstrapRefusal('LocalMemberJoining', `the member in ${directory} is still joining ` +
      'an existing cluster. To serve that cluster, restart this server after the join completes. ' +
      `To bootstrap a new cluster instead, stop the joiner and move ${directory} aside`)
    }
  }
  if (refusal !== undefined) throw refusal
  return undefined
}

/**
 * Reads a member's state file, if there is one.
 * @throws LockkeeperError if root would have to trust another user's file. Skipping the member instead could
 *   bootstrap a second cluster.
 */
async function readTrustedMember (directory: string): Promise<MemberFile | undefined> {
  if (!isMemberDirReserved(directory)) return undefined
  if (isRoot() && findPathOwner(memberFilePath(directory)).kind !== 'root') {
    throw new LockkeeperError(`cannot serve the member in ${directory} as root: another user controls its files. ` +
      'Run the server as that user, as `lockkeeper install server` does, or specify --etcd-endpoints')
  }
  return await readMemberFile(directory).catch(ignoreInaccessible)
}

/** A rejection handler for candidate member directories, which may not exist or may belong to another program. */
function ignoreInaccessible (error: unknown): undefined {
  if (hasErrorCode(error, 'ENOENT', 'ENOTDIR', 'EACCES')) return undefined
  throw error
}

/**
 * Checks that this server has never served a cluster. `server.json` is evidence of one even if the etcd data or the
 * original options are lost. Certificates are not, because a failed first start also leaves them behind.
 * @param host the server's advertised host
 * @throws LockkeeperError with instructions for returning to the previous cluster
 */
export async function requireNoPreviousCluster (dataDir: string, host: string): Promise<void> {
  const previous = await readServerFile(dataDir)
  if (previous === undefined) return
  const { endpoints, cert } = previous.etcd
  const wasEmbedded = cert === embeddedClientFiles(dataDir).cert
  const message = wasEmbedded
    ? 'this server belongs to an existing cluster, but its etcd data is missing. ' +
    formatRejoinHint(dataDir, EMBEDDED_MEMBER_NAME, formatUrl('https', host, PEER_PORT))
    : `this server previously served an existing cluster at ${endpoints.join(', ')}. Restart it with its original ` +
      'options, such as --etcd-endpoints, or rejoin that cluster with `lockkeeper join TOKEN`.'
  throw bootstrapRefusal('PreviousClusterFound', `${message} ${formatBootstrapHint(dataDir)}`)
}

function bootstrapRefusal (code: string, message: string): LockkeeperError {
  return new LockkeeperError(`refusing to bootstrap: ${message}`, { code })
}

/** Returns the paths of the key pair that the server uses to connect to its embedded etcd. */
export function embeddedClientFiles (dataDir: string): KeyPairPaths {
  return { cert: join(dataDir, 'certs', 'etcd-client.crt'), key: join(dataDir, 'certs', 'etcd-client.key') }
}
