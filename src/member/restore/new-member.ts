/** Chooses the CAs and the addresses of the restored member, and checks that this host can run it. */
import { hostname } from 'node:os'
import { join } from 'node:path'
import { UsageError } from '../../lib/errors.ts'
import { isLoopback, urlHost } from '../../lib/net.ts'
import { formatSize } from '../../lib/size.ts'
import { createClusterPki } from '../../pki/cluster-pki.ts'
import type { ClusterPki } from '../../pki/cluster-pki.ts'
import { chooseAdvertiseHost } from '../../server/address.ts'
import type { MemberIdentity } from '../bootstrap/staging.ts'
import { JoinError } from '../errors.ts'
import { checkEtcdConfig } from '../etcd/check-config.ts'
import { buildMemberConfig, parseExtraFlags } from '../etcd/config.ts'
import { chooseClientUrl, chooseFirstPeerUrl, listCandidatePeerUrls, toPeerAddress } from '../etcd/urls.ts'
import { isLocalPeerUrl } from '../join/address-change.ts'
import type { GrantedCas } from '../state/certificates.ts'
import { asMemberOwner, readMemberFile } from '../state/member-file.ts'
import { findExistingAncestor, readFreeSpace, WAL_RESERVE_BYTES } from '../storage/disk.ts'
import type { RestoreHost } from './host.ts'
import type { Restore } from './request.ts'

/**
 * Returns the CAs of the restored cluster.
 * @throws UsageError if their keys are not available
 */
export async function choosePki (restore: Restore): Promise<ClusterPki> {
  const { request: { newCa, pkiDir }, source } = restore
  if (newCa || pkiDir !== undefined) return createClusterPki(pkiDir)
  const { ca, clusterCa } = chooseCas(restore)
  if (ca?.key !== undefined && clusterCa !== undefined) return { etcdCa: { cert: ca.cert, key: ca.key }, clusterCa }
  const cause = source.cas.ca === undefined
    ? 'etcd\'s own data does not include the CAs'
    : 'the data is from a node without the CA keys'
  throw new UsageError(`cannot restore: ${cause}. To keep the clients' certificates, pass the CAs with --pki-dir, or ` +
    'restore on a node that has the keys. Otherwise add --new-ca', { code: 'CaKeysMissing' })
}

/** A plain snapshot, or a backup from a node without the CA keys, can be restored on a node that has them. */
function chooseCas ({ source, local }: Restore): GrantedCas {
  const { ca } = source.cas
  if (local === undefined || ca?.key !== undefined) return source.cas
  const isOtherCa = ca !== undefined && ca.cert !== local.ca.cert
  return isOtherCa ? source.cas : local.cas
}

/** Keeps the local member's name and URLs where possible. */
export async function chooseIdentity ({ request, source, local }: Restore): Promise<MemberIdentity> {
  const { dataDir, flags, etcdFlags } = request.host
  const isReusable = local !== undefined && isLocalPeerUrl(local.member, parseExtraFlags(etcdFlags))
  const previous = isReusable ? local.member : undefined
  const peerUrl = flags.peerUrl ?? previous?.peerUrl ?? await choosePeerUrl(source.peerUrls, request.host)
  // A joiner that still waits for admission has also recorded a client port, and keeps it reserved.
  const recorded = await asMemberOwner(dataDir, async () => readMemberFile(dataDir))
  const isSameHost = recorded !== undefined && urlHost(recorded.peerUrl) === urlHost(peerUrl)
  const clientUrl = isSameHost ? recorded.clientUrl : await chooseClientUrl(peerUrl)
  return { node: flags.name ?? previous?.node ?? hostname(), ...toPeerAddress(peerUrl), clientUrl }
}

/** Prefers this host's address on the old members' network, because their replacements are likely to be there too. */
async function choosePeerUrl (oldPeerUrls: readonly string[], { dataDir, flags }: RestoreHost): Promise<string> {
  if (flags.listen?.host !== undefined) return chooseFirstPeerUrl(flags.listen.host, dataDir) // As `init` does.
  const [routed] = await listCandidatePeerUrls(oldPeerUrls.filter(url => !isLoopback(urlHost(url)))).catch(() => [])
  const listen = { host: undefined, port: 0 }
  return chooseFirstPeerUrl(routed === undefined ? await chooseAdvertiseHost({ listen }) : urlHost(routed), dataDir)
}

/** Checks what the trial start cannot: the real ports and the files that the member's own flags name. */
export async function checkMemberConfig (
  { dataDir, etcdFlags }: RestoreHost, identity: MemberIdentity, etcdBinary: string
): Promise<void> {
  const extraFlags = parseExtraFlags(etcdFlags)
  const initialCluster = [`${identity.node}=${identity.peerUrl}`]
  const member = { ...identity, phase: 'intended' } as const
  await checkEtcdConfig(etcdBinary, buildMemberConfig({ dataDir, extraFlags }, member, undefined, { initialCluster }))
}

/** Checks that there is room for the snapshot and for the data directory that is made from it. */
export async function checkDiskSpace ({ request: { host: { dataDir } }, source }: Restore): Promise<void> {
  const directory = findExistingAncestor(join(dataDir, 'etcd'))
  const { freeBytes } = await asMemberOwner(dataDir, async () => readFreeSpace(directory))
  const requiredBytes = 2 * source.databaseBytes + WAL_RESERVE_BYTES
  if (freeBytes >= requiredBytes) return
  throw new JoinError('InsufficientDiskSpace', `cannot restore: this needs ${formatSize(requiredBytes)}, but ` +
    `${directory} has only ${formatSize(freeBytes)} available. Free up disk space`)
}
