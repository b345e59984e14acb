/**
 * The adopt phase, which replaces the preflight and request phases if etcd data exists without a recorded membership.
 * Either another tool ran the member, or the state file was lost.
 */
import { existsSync } from 'node:fs'
import type { EtcdSettings } from '../../../admission/ports.ts'
import type { JoinRequestBody } from '../../../api/schemas/schemas.ts'
import { filterSettings, pickEtcdSettings, QUOTA_FLAG } from '../../../config/settings.ts'
import { completeAccessFlags } from '../../../etcd/access-flags.ts'
import type { PortTls } from '../../../etcd/flags.ts'
import { fetchSettings, UNKNOWN_SETTINGS } from '../../../etcd/probe/member-settings.ts'
import { formatSize } from '../../../lib/size.ts'
import { PROBE_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import { postDryRun } from '../../api/client.ts'
import { listPeerUrls } from '../../api/responses.ts'
import type { DryRunBody } from '../../api/response-schemas.ts'
import { ensureCertificates } from '../../certificates/renewal.ts'
import { MemberUsageError } from '../../errors.ts'
import type { EtcdBinary } from '../../etcd/binary.ts'
import { checkEtcdConfig } from '../../etcd/check-config.ts'
import { buildMemberConfig, toPeerClientTls } from '../../etcd/config.ts'
import { withPeerClient } from '../../etcd/peers.ts'
import { chooseClientUrl, toPeerAddress } from '../../etcd/urls.ts'
import { FOREIGN_ETCD_HINT, replaceHint } from '../../remedies.ts'
import { readClusterCache, selectSharedFlags, writeClusterCache } from '../../state/cluster-cache.ts'
import { readEnvFile } from '../../state/env-file.ts'
import { readMoveAsideId } from '../../state/member-file.ts'
import type { AdmittedMember } from '../../state/member-file.ts'
import { ignoreUnreadableData } from '../../storage/data-file.ts'
import { readDatabaseSize } from '../../storage/database.ts'
import { databasePath, readLocalMember } from '../../storage/local-member.ts'
import type { LocalMember } from '../../storage/local-member.ts'
import { isRegistered } from '../address-change.ts'
import type { JoinContext } from '../context.ts'
import { decideAccess } from '../preflight/access.ts'
import { checkAdoptedAccess } from '../preflight/adoption.ts'
import type { AccessWarning, ProspectiveMember } from '../preflight/comparison.ts'
import { explainUnsupportedFlags, findInheritanceWarning } from '../preflight/compatibility.ts'
import { surveyAddresses } from '../preflight/network-access.ts'
import { decideQuota } from '../preflight/quota.ts'
import { syncWithPeers } from './resume.ts'

/**
 * Reconstructs a member's state from its etcd data.
 * @throws MemberUsageError if the data does not identify its member, or cannot be used safely
 */
export async function adoptMember (context: JoinContext, binary: EtcdBinary): Promise<AdmittedMember> {
  const { memberDir, platform } = context
  const stored = await readLocalMember(memberDir.findEtcdDir())
  const firstUrl = stored?.peerUrls[0]
  if (stored === undefined || firstUrl === undefined) {
    const hint = unusableDataHint(context, await readMoveAsideId(memberDir))
    throw new MemberUsageError('DataUnidentified', `cannot adopt the etcd data in ${memberDir.path}: it does not ` +
      'identify its member by a name and a usable peer URL', { hint })
  }
  checkIdentity(context, stored)
  // An etcd client may have listed another URL before the member's own.
  const peerUrl = context.peerUrl ?? firstUrl
  const cluster = await describeCluster(context, { node: stored.name, peerAddress: peerUrl })
  checkExpectedCluster(context, stored, cluster.clusterId)

  // Only a URL that the operator passed can be behind NAT. Otherwise a missing address may just be late.
  const address = context.peerUrl === undefined ? { peerUrl } : toPeerAddress(peerUrl)
  // Only a member that Lockkeeper has run has this file. It has merely lost its state file, so it must start.
  const isOurs = existsSync(memberDir.lastGoodFile)
  const lastGood = await readEnvFile(memberDir.lastGoodFile).catch(() => undefined)
  const member: AdmittedMember = {
    node: stored.name,
    ...address,
    clientUrl: stored.clientUrls[0] ?? await chooseClientUrl(peerUrl),
    // Even a learner is recorded as joined. The joiner did not create this membership and must never roll it back.
    phase: 'joined',
    memberId: stored.id,
    clusterId: stored.clusterId,
    runningFlags: lastGood && completeAccessFlags(lastGood)
  }
  const config = buildMemberConfig(context, member, await ensureCertificates(context, member))
  checkHasPeerCertificate(stored, config.peerTls.cert !== undefined)
  const standalone = cluster.standalone ?? (await readClusterCache(memberDir)).standalone
  const tls = { ...toPeerClientTls(config), ca: config.clientTls.ca }
  if (!isOurs && standalone !== true) await checkAdoptedAccess(config, tls, stored, cluster)
  // The port check also fails if the member's previous etcd process is still running.
  await checkEtcdConfig(binary.path, config)
  context.onEvent({ kind: 'adopted', node: stored.name, memberId: stored.id, peerUrl })
  await syncWithPeers(platform, { ...member, standalone }, tls, stored)
  const etcd = cluster.etcd?.flags ? cluster.etcd : await fetchFromOthers(tls, stored)
  if (standalone !== true) {
    const warnings = await listAccessWarnings({ ...member, config, etcdVersion: binary.version }, cluster)
    for (const warning of warnings) context.onEvent({ kind: 'warning', ...warning })
  }
  const adopted = await inheritSharedFlags(context, member, { ...cluster, etcd }, standalone)
  if (!isOurs && standalone !== true) await checkAdoptedQuota(context, adopted)
  return adopted
}

/** @throws MemberUsageError if the member could raise NOSPACE, because it no longer has its former configuration */
async function checkAdoptedQuota ({ memberDir, extraFlags }: JoinContext, member: AdmittedMember): Promise<void> {
  const { settings } = await readClusterCache(memberDir)
  const dbSizeBytes = await readDatabaseSize(databasePath(memberDir.findEtcdDir())).catch(ignoreUnreadableData) ?? 0
  const ownQuota = extraFlags.values.get(QUOTA_FLAG)
  // An operator's flag may be the one that the member has always had, so it only has to fit.
  const clusterQuota = ownQuota === undefined ? selectSharedFlags(member, settings)[QUOTA_FLAG] : undefined
  const quota = decideQuota({ ownQuota, clusterQuota, dbSizeBytes })
  if (quota.kind === 'fits') return
  throw new MemberUsageError(quota.code, `cannot adopt ${member.node}: its database of ${formatSize(dbSizeBytes)} ` +
    'could exceed its quota, which would stop all writes',
  { hint: `Append its former quota: -- --${QUOTA_FLAG}=BYTES` })
}

/** Lists the differences in access that would keep a new member from joining, but not an adopted one. */
async function listAccessWarnings (
  member: Pick<ProspectiveMember, 'peerUrl' | 'clientUrl' | 'isBehindNat' | 'config' | 'etcdVersion'>,
  cluster: DryRunBody
): Promise<readonly AccessWarning[]> {
  const { clientTerms: terms, accessFlags: members = [] } = cluster
  if (terms === undefined) {
    const message = 'could not compare this member\'s access flags with those of the others. Pass the TLS, listen ' +
      'and authentication flags that it had before. See "Access flags" in docs/existing-etcd.md'
    return [{ code: 'AccessFlagsUnknown', message }]
  }
  const addresses = await surveyAddresses(member, [], listPeerUrls(cluster).flat())
  const adopted = { ...member, addresses, hasExplicitPeerUrl: true, hasIssuedCertificates: false }
  const decision = decideAccess({ terms, members, requiredFlags: [] }, adopted)
  return decision.kind === 'refuse' ? [{ code: decision.code, message: decision.message }] : decision.warnings
}

/** Takes the shared flags from the cluster, because the configuration with which the member last ran is unknown. */
async function inheritSharedFlags (
  { memberDir, extraFlags, onEvent }: JoinContext, member: AdmittedMember, cluster: DryRunBody, standalone = false
): Promise<AdmittedMember> {
  const { etcd } = cluster
  const cache = await readClusterCache(memberDir)
  const settings = cluster.settings === undefined ? cache.settings : filterSettings(cluster.settings)
  await writeClusterCache(memberDir, { ...cache, settings })
  if (standalone) return { ...member, standalone }
  const warning = findInheritanceWarning(etcd?.unknownFlags ?? [], settings, extraFlags)
  if (warning !== undefined) onEvent(warning)
  const inheritedFlags = pickEtcdSettings(etcd?.flags ?? {})
  const message = explainUnsupportedFlags(inheritedFlags, settings, extraFlags)
  if (message !== undefined) onEvent({ kind: 'warning', code: 'SettingsUnknown', message })
  return { ...member, inheritedFlags }
}

async function fetchFromOthers (tls: PortTls, { otherClientUrls }: LocalMember): Promise<EtcdSettings> {
  const results = await withPeerClient(tls, async client => {
    return Promise.all(otherClientUrls.map(async url => fetchSettings(client, url, PROBE_TIMEOUT_MS)))
  })
  // Prefer the member that exposes the most.
  const responses = results.filter(result => result !== undefined)
  return responses.sort((a, b) => a.unknownFlags.length - b.unknownFlags.length)[0] ?? UNKNOWN_SETTINGS
}

/**
 * Checks that --name and --peer-url, if given, match the existing data.
 * @throws MemberUsageError with the code `IdentityMismatch`
 */
export function checkIdentity (
  { memberDir, name, peerUrl }: Pick<JoinContext, 'memberDir' | 'name' | 'peerUrl'>, stored: LocalMember
): void {
  const nameMatches = name === undefined || name === stored.name
  const urlMatches = peerUrl === undefined || isRegistered(stored, peerUrl)
  if (nameMatches && urlMatches) return
  throw new MemberUsageError('IdentityMismatch', `cannot use the etcd data in ${memberDir.path}: it belongs to ` +
    `${stored.name} at ${stored.peerUrls.join(', ') || 'an unusable peer URL'}`, {
    hint: 'If that URL is wrong, correct it with `etcdctl member update` while the member runs. Otherwise omit ' +
      '--name and --peer-url to run that member, or use a different --data-dir'
  })
}

/**
 * Checks that a member has a certificate if it needs one for its peer URL.
 * @throws MemberUsageError with the code `CertificateRequired`
 */
export function checkHasPeerCertificate ({ name, peerUrls: [peerUrl] }: LocalMember, hasCertificate: boolean): void {
  if (hasCertificate || peerUrl?.startsWith('https:') !== true) return
  throw new MemberUsageError('CertificateRequired', `cannot adopt ${name}: it uses peer TLS`,
    { hint: 'Set --cert-dir to the directory with its certificates, such as /etc/kubernetes/pki/etcd' })
}

function unusableDataHint ({ memberDir, platform }: JoinContext, memberId: string): string {
  return memberDir.hasForeignData() ? FOREIGN_ETCD_HINT : replaceHint(memberId, platform.remedies)
}

function checkExpectedCluster (context: JoinContext, stored: LocalMember, expectedId: string | undefined): void {
  const { memberDir } = context
  const hint = unusableDataHint(context, stored.id)
  if (expectedId !== undefined && expectedId !== stored.clusterId) {
    throw new MemberUsageError('DataForeign', `cannot adopt the etcd data in ${memberDir.path}: ${stored.name} (ID ` +
      `${stored.id}) belongs to cluster ${stored.clusterId}, but the token is for cluster ${expectedId}`,
    { hint })
  }
  // A single member has quorum on its own, so starting it could cause a split brain (k0s #5149).
  if (expectedId === undefined && stored.otherPeerUrls.length === 0) {
    throw new MemberUsageError('ClusterUnconfirmed', `cannot adopt the etcd data in ${memberDir.path}: it belongs to ` +
      'a single-member cluster, and no server confirmed that this is the cluster to join',
    { hint: `Provide a token and make sure that its server is reachable. ${hint}` })
  }
}

/** Returns what the token's server reports about its cluster. The result is empty if there is no token or response. */
export async function describeCluster (
  { token, signal }: Pick<JoinContext, 'token' | 'signal'>, params: JoinRequestBody
): Promise<DryRunBody> {
  try {
    return (await postDryRun(await token(), params, signal)).body
  } catch {
    return {} // Adoption needs neither a token nor a server, except in the case that `checkExpectedCluster` rejects.
  }
}
