/** Which cluster a server serves: it begins one only where nothing speaks for another. */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { FastifyBaseLogger } from 'fastify'
import { parseEtcdAccess } from '../config/etcd-access.ts'
import type { EtcdAccess } from '../config/etcd-access.ts'
import type { ServeFlags } from '../config/options.ts'
import { hasEmbeddedCluster, EMBEDDED_MEMBER_NAME, PEER_PORT, formatRejoinHint, formatBootstrapHint } from '../etcd/process/identity.ts'
import { moveAsideId, isMemberDirReserved, memberFilePath, readMemberFile } from '../member/state-file.ts'
import type { MemberFile } from '../member/state-file.ts'
import { memberCaFiles, clusterPkiPath } from '../member/certificates.ts'
import { isMemberDirLocked } from '../member/directory.ts'
import { formatUrl } from '../lib/net.ts'
import { findPathOwner } from '../lib/path-owner.ts'
import { isRoot } from '../lib/privileges.ts'
import type { PairFiles } from '../pki/files.ts'
import type { ReceivedCas } from '../pki/server-pki.ts'
import { readServerFile } from './state-file.ts'

export interface ExistingCluster {
  readonly access: EtcdAccess
  /** Undefined unless the member of this host was handed the CAs' keys when it joined. */
  readonly receivedCas?: ReceivedCas
}

/**
 * The cluster that was named, or else the one that this host's member has joined.
 * @returns undefined where the server is to have one of its own
 * @throws UsageError, and as {@link findJoinedCluster}
 */
export async function findExistingCluster (
  flags: ServeFlags, logger: FastifyBaseLogger
): Promise<ExistingCluster | undefined> {
  const named = parseEtcdAccess(flags)
  if (named !== undefined) return { access: named }
  const member = await findJoinedCluster(flags.dataDir)
  if (member !== undefined) {
    logger.info({ endpoints: member.access.endpoints }, 'serving the cluster that this host has joined')
  }
  return member
}

/**
 * @param dataDir the server's
 * @returns undefined where nothing speaks against a cluster of our own
 * @throws Error when this host's member is about to join a cluster, or has left one: only an operator begins another
 */
export async function findJoinedCluster (dataDir: string): Promise<ExistingCluster | undefined> {
  if (await hasEmbeddedCluster(dataDir)) return undefined
  const membersDir = join(dataDir, 'members')
  const names = await readdir(membersDir).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return []
    // Such as root's, where the server has a user of its own: a member in there may have joined a cluster.
    throw error
  })
  // As deploy/systemd has it: /var/lib/etcd beside /var/lib/lockkeeper.
  const serviceDir = join(dirname(dataDir), 'etcd')
  let obstacle: string | undefined
  for (const directory of [...names.map(name => join(membersDir, name)), serviceDir]) {
    const member = await readTrustedMember(directory)
    // Where systemd runs the etcd, nobody notes that it has become a voter: it stays `started`.
    if (member?.etcd !== undefined && (member.phase === 'started' || member.phase === 'joined')) {
      const { endpoint, ...files } = member.etcd
      const access = { endpoints: [endpoint], ...files }
      const handedDown = { etcdCa: memberCaFiles(directory), clusterPkiDir: clusterPkiPath(directory) }
      return existsSync(handedDown.etcdCa.key) ? { access, receivedCas: handedDown } : { access }
    }
    if (member?.phase === 'left') {
      obstacle ??= `${member.node} has left its cluster. To join it again, run ` +
        `\`lockkeeper join --data-dir ${directory} --move-aside ${moveAsideId(member)} TOKEN\`. ` +
        `To create a new cluster instead, move ${directory} away`
      continue
    }
    const isJoining = member?.phase === 'admitted' || (directory === serviceDir && isMemberDirReserved(directory)) ||
      await isMemberDirLocked(directory).catch(() => false)
    if (isJoining) {
      obstacle ??= `the member in ${directory} is still joining one. ` +
        'Start this server again when it has joined, to serve that cluster. ' +
        `To create a new cluster instead, stop its joiner and move ${directory} away`
    }
  }
  if (obstacle !== undefined) throw new Error(`no cluster is created on this host: ${obstacle}`)
  return undefined
}

/** Throws if root would read another user's member.json. Skipping that member could bootstrap a second cluster. */
async function readTrustedMember (directory: string): Promise<MemberFile | undefined> {
  if (!isMemberDirReserved(directory)) return undefined
  if (isRoot() && findPathOwner(memberFilePath(directory)).kind !== 'root') {
    throw new Error(`cannot serve the member in ${directory} as root: another user controls its files. ` +
      'Run the server as that user (`lockkeeper install server` does), or give --etcd-endpoints')
  }
  // An unreadable directory belongs to another program.
  return await readMemberFile(directory).catch(() => undefined)
}

/**
 * A server that has served a cluster begins no other, even where its data or its options are lost and only
 * `server.json` tells of it. Certificates prove nothing: a first start that failed leaves them too.
 * @param host where others reach this one
 * @throws Error that says how it comes back to its cluster
 */
export async function requireNoPreviousCluster (dataDir: string, host: string): Promise<void> {
  const served = await readServerFile(dataDir)
  if (served === undefined) return
  const { endpoints, cert } = served.etcd
  const isOwn = cert === embeddedClientFiles(dataDir).cert
  const remedy = isOwn
    ? `and its data is lost. ${formatRejoinHint(dataDir, EMBEDDED_MEMBER_NAME, formatUrl('https', host, PEER_PORT))}`
    : `at ${endpoints.join(', ')}. Start it with the same options as then, such as --etcd-endpoints, ` +
      'or join that cluster again with `lockkeeper join TOKEN`.'
  throw new Error(`no second cluster is created: this server has served one before, ${remedy} ${formatBootstrapHint(dataDir)}`)
}

/** The certificate with which a server connects to an etcd of its own. */
export function embeddedClientFiles (dataDir: string): PairFiles {
  return { cert: join(dataDir, 'certs', 'etcd-client.crt'), key: join(dataDir, 'certs', 'etcd-client.key') }
}
