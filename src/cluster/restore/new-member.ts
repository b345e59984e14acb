/** Chooses the CAs and the addresses of the restored member, and checks that this host can run it. */
import { hostname } from 'node:os'
import { formatMinorVersion, formatVersion, isLaterMinorVersion, isUpgradeSupported } from '../../etcd/version.ts'
import { RefusedError, UsageError } from '../../lib/errors.ts'
import { isLoopback, urlHost, urlPort } from '../../lib/net.ts'
import { checkEtcdConfig } from '../../member/etcd/check-config.ts'
import { listOrigins } from '../../member/etcd/clusters.ts'
import { buildMemberConfig, parseExtraFlags } from '../../member/etcd/config.ts'
import { chooseOwnAddress } from '../../member/etcd/own-addresses.ts'
import {
  chooseClientUrl, chooseFirstPeerUrl, formatClientUrl, listCandidatePeerUrls, toPeerAddress
} from '../../member/etcd/urls.ts'
import type { PeerAddress } from '../../member/etcd/urls.ts'
import { isHalfApplied } from '../../member/fencing/restore-record.ts'
import { asMemberOwner, isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { MemberFile } from '../../member/state/member-file.ts'
import { ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { readLocalMember } from '../../member/storage/local-member.ts'
import { PkiError } from '../../pki/files.ts'
import { createClusterPki } from '../../pki/trust/pki-dir.ts'
import { chooseRestoredTrust, NO_TRUST, selectClusterPki, updateRetired } from '../../pki/trust/trust.ts'
import type { ClusterPki, Trust } from '../../pki/trust/trust.ts'
import { findCaProblem } from '../../pki/trust/validation.ts'
import type { MemberIdentity } from '../bootstrap/staging.ts'
import { hasAddress, resolveAddress } from './address.ts'
import { COPY_REASONS, needsCaChoice } from './copy-rules.ts'
import type { CopyReason } from './copy-rules.ts'
import type { RestoreHost, RestoreTools } from './host.ts'
import type { Restore } from './request.ts'
import { classifyCaChange } from './rotation.ts'
import type { CaChange } from './rotation.ts'

/** The CAs of the restored cluster. */
export interface RestoredCas {
  readonly pki: ClusterPki
  readonly caChange: CaChange
  /** The fingerprints of the CAs that its member remembers as retired. */
  readonly retiredCas: readonly string[]
}

/**
 * Chooses the CAs of the restored cluster.
 * @throws UsageError if their keys are not available
 * @throws RefusedError if the operator must choose them
 */
export async function chooseCas ({ request, source, local }: Restore): Promise<RestoredCas> {
  const { newCa, pkiDir } = request
  const own = local?.cas ?? NO_TRUST
  const inherited = chooseRestoredTrust(source.cas, own)
  const pki = newCa || pkiDir !== undefined ? await createClusterPki(pkiDir) : selectClusterPki(inherited)
  if (pki === undefined) throw missingKeysError(source.cas, inherited)
  const { copyReason } = source
  if (copyReason !== undefined && needsCaChoice(request, source, pki.etcdCa.cert)) throw sharedCasError(copyReason)
  const inUse = [pki.etcdCa.cert, pki.clusterCa.cert]
  return {
    pki,
    caChange: newCa ? 'replaced' : classifyCaChange(pki.etcdCa.cert, source.cas, own),
    retiredCas: updateRetired([...source.cas.retiredCas ?? [], ...own.retiredCas ?? []], inUse)
  }
}

function sharedCasError (copyReason: CopyReason): RefusedError {
  return new RefusedError('refusing to restore: the new cluster would accept the original\'s clients, and its keys ' +
    'would give access to the original', {
    code: 'CaChoiceRequired',
    evidence: [`The result is a copy, because ${COPY_REASONS[copyReason]}`],
    hint: 'Add --new-ca, or --pki-dir with other CAs. If the copy takes the place of the original, add --keep-ca',
    runbook: '"Refresh staging from production\'s backup" in docs/backup.md'
  })
}

function missingKeysError (source: Trust, inherited: Trust): UsageError {
  let cause = 'the data is from a node without the CA keys'
  if (source.ca === undefined) cause = 'etcd\'s own data does not include the CAs'
  else if (source.ca.key !== undefined && inherited !== source) cause = 'this node lacks the keys of the rotated CAs'
  return new UsageError(`cannot restore: ${cause}`, {
    code: 'CaKeysMissing',
    hint: 'To keep the clients\' certificates, pass the CAs with --pki-dir, or restore on a node that has the keys. ' +
      'Otherwise add --new-ca'
  })
}

/**
 * Checks that the restored member could use its CAs.
 * @throws PkiError otherwise
 */
export function checkCas ({ etcdCa, clusterCa }: ClusterPki, { peerUrl }: MemberIdentity): void {
  const problem = findCaProblem({ ca: etcdCa, clusterCa }, { etcd: [urlHost(peerUrl)] })
  if (problem === undefined) return
  throw new PkiError(`cannot restore: ${problem}`,
    { hint: 'Pass the result with --pki-dir, or add --new-ca, after which every client needs a new certificate' })
}

/** Refuses to skip a minor version with a WAL, whose replay could fail. A snapshot gets a new member list. */
export function checkReplayVersion (
  { format, etcdVersion }: Pick<Restore['source'], 'format' | 'etcdVersion'>, { etcd: { version } }: RestoreTools
): void {
  if (format !== 'local' || etcdVersion === undefined || version === undefined) return
  if (!isLaterMinorVersion(version, etcdVersion) || isUpgradeSupported(etcdVersion, formatMinorVersion(version))) return
  throw new RefusedError(`refusing to restore: etcd ${formatVersion(version)} may lose the latest writes in the data ` +
    `of ${etcdVersion}`, { code: 'UpgradeUnsafe', hint: `Restore with etcd ${etcdVersion}, and upgrade afterward` })
}

/**
 * Chooses the name and the URLs of the restored member. It keeps those of the member on this host, if there is one.
 * @throws RefusedError if this host lacks that member's address, and `--peer-url` gives no other
 */
export async function chooseRestoredIdentity ({ request: { host }, source, local }: Restore): Promise<MemberIdentity> {
  const { memberDir, flags } = host
  const recorded = await asMemberOwner(memberDir, async () => readMemberFile(memberDir))
  const previous = isAdmitted(recorded) ? recorded : await readAddressInData(host)
  const address = await resolveAddress(host, previous) ??
    toPeerAddress(await chooseDefaultPeerUrl(source, host))
  const clientUrl = await chooseRestoredClientUrl(address.peerUrl, recorded)
  // At another address, this host may be a clone, whose original will rejoin under that name.
  const keepsName = local !== undefined && await hasAddress(host, local.member)
  const defaultName = keepsName ? local.member.node : hostname()
  return { node: flags.name ?? defaultName, ...address, clientUrl }
}

/** Keeps the recorded client port. It may be in use, by the old etcd or by a joiner that waits for admission. */
async function chooseRestoredClientUrl (peerUrl: string, recorded: MemberFile | undefined): Promise<string> {
  if (recorded === undefined) return chooseClientUrl(peerUrl)
  const isSameHost = urlHost(recorded.peerUrl) === urlHost(peerUrl)
  return isSameHost ? recorded.clientUrl : formatClientUrl(peerUrl, true, urlPort(recorded.clientUrl))
}

/** Stands in for a lost state file. The data does not show whether it was behind NAT, so any option outranks it. */
async function readAddressInData ({ memberDir, flags }: RestoreHost): Promise<PeerAddress | undefined> {
  if (flags.peerUrl !== undefined) return undefined
  const stored = await asMemberOwner(memberDir, async () => readLocalMember(memberDir.findEtcdDir()))
    .catch(ignoreUnreadableData)
  const peerUrl = listOrigins(stored?.peerUrls ?? []).find(url => url.startsWith('https:'))
  return peerUrl === undefined ? undefined : { peerUrl }
}

/**
 * Checks that the member of an interrupted restore could start, before its predecessors are told to stop.
 * @throws RefusedError in the same case as {@link chooseRestoredIdentity}
 */
export async function checkResumedAddress (host: RestoreHost): Promise<void> {
  const { memberDir } = host
  const restored = await asMemberOwner(memberDir, async () => {
    return readMemberFile(await isHalfApplied(memberDir) ? memberDir.restoreStagingDir() : memberDir)
  })
  await resolveAddress(host, restored)
}

/** Prefers this host's address on the old members' network, because their replacements are likely to be there too. */
async function chooseDefaultPeerUrl (
  { peerUrls, settings, copyReason }: Restore['source'], { memberDir, flags }: RestoreHost
): Promise<string> {
  if (flags.listen?.host !== undefined) return chooseFirstPeerUrl(flags.listen.host, memberDir) // As `init` does.
  const externalUrl = copyReason === undefined ? settings?.['external-url'] : undefined
  const remoteUrls = peerUrls.filter(url => !isLoopback(urlHost(url)))
  const [routed] = await listCandidatePeerUrls(remoteUrls, externalUrl).catch(() => [])
  return chooseFirstPeerUrl(routed === undefined ? await chooseOwnAddress(externalUrl) : urlHost(routed), memberDir)
}

/** Checks what the trial start cannot: the real ports and the files that the member's own flags name. */
export async function checkMemberConfig (
  { memberDir, etcdFlags }: RestoreHost, identity: MemberIdentity, etcdBinary: string
): Promise<void> {
  const extraFlags = parseExtraFlags(etcdFlags)
  const initialCluster = [`${identity.node}=${identity.peerUrl}`]
  const member = { ...identity, phase: 'intended' } as const
  await checkEtcdConfig(etcdBinary, buildMemberConfig({ memberDir, extraFlags }, member, undefined, { initialCluster }))
}
