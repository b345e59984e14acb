import { dirname, join } from 'node:path'
import { X509Certificate } from 'node:crypto'
import { formatMember, lacksQuorum } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { checkClientCertificates } from '../../api/status/client-certificates/findings.ts'
import { diagnoseCertificate, diagnoseMissingServer } from '../../api/status/cluster-findings.ts'
import { diagnoseDescriptors } from '../../api/status/descriptors.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { createIssuerCheck, needsIssuedCertificates } from '../../api/status/issuer.ts'
import { explainMissingEtcdCa, inspectEtcdDir } from '../../api/status/pki-dir.ts'
import { combineSlowdowns } from '../../api/status/slowdowns.ts'
import { readBackupStatus } from '../../cluster/backup/schedule.ts'
import { diagnoseBackups } from '../../cluster/backup/status.ts'
import { filterSettings } from '../../config/settings.ts'
import { listClientCertificates } from '../../etcd/client/credentials.ts'
import type { EtcdCredentials } from '../../etcd/client/endpoint.ts'
import { inspectEtcdProcesses } from '../../etcd/local/processes.ts'
import { createEtcdHttpClient, unverifiedPayload, verifiedPayload } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient, EtcdHttpResult } from '../../etcd/probe/http-client.ts'
import { errorMessage } from '../../lib/errors.ts'
import { listHosts } from '../../lib/net.ts'
import { READ_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { Platform } from '../../member/platform.ts'
import { readNodeTrust } from '../../member/state/certificates.ts'
import { readMemberFile } from '../../member/state/member-file.ts'
import { listDefragCopies } from '../../member/storage/defrag-copies.ts'
import { readFreeSpace } from '../../member/storage/disk.ts'
import { findPair } from '../../pki/discovery.ts'
import { PkiError } from '../../pki/files.ts'
import { selectIssuer } from '../../pki/trust/trust.ts'
import { readValidity } from '../../pki/validity.ts'
import { readProtection } from '../../server/k0s/local-survey.ts'
import { diagnoseProtection } from '../../server/k0s/protection.ts'
import { readStartRecord } from '../../server/k0s/record.ts'
import { addK0sHint } from '../../server/k0s/runbooks.ts'
import { checkClientUrls, checkEndpoints, checkEqualAccess, checkPeerSchemes } from './access.ts'
import { checkCas } from './authorities.ts'
import {
  diagnoseCluster, diagnoseDowngrade, diagnoseFlags, diagnoseMembers, diagnosePeerHosts, diagnoseProxy
} from './cluster.ts'
import type { MemberFacts } from './cluster.ts'
import { omitCaConsequences } from './consequences.ts'
import { checkConsistency } from './consistency.ts'
import type { DoctorContext, Report } from './context.ts'
import { diagnoseDrift, diagnoseLostSettings, diagnoseOverrides, readDrift } from './drift.ts'
import { diagnoseDisk } from './host.ts'
import { checkEtcdutl, checkReachability, readDescriptors } from './host-survey.ts'
import { API_TIMEOUT_MS, checkJoinUrls, checkSharedUrl, diagnoseApi, probeServer } from './join-api.ts'
import type { ApiProbeResult } from './join-api.ts'
import { diagnoseOutage } from './outage.ts'
import { samplePerformance } from './performance-survey.ts'
import { checkRecordedFlags } from './recorded-flags.ts'
import { checkFormerControllers, diagnoseRecovery } from './split-brain.ts'

/** How this host runs its member and its server. */
interface LocalServices {
  /** Undefined if it has no member. */
  readonly platform: Platform | undefined
  /** The remedy that starts the server. */
  readonly startServer: string
}

/**
 * Runs the checks of the cluster, the local server and the local etcd processes.
 * @param view undefined if etcd is unavailable
 */
export async function runClusterChecks (
  cluster: DoctorContext, view: ClusterView | undefined, { platform, startServer }: LocalServices
): Promise<Report> {
  const { server, credentials, peerCredentials } = cluster
  const peerHttp = createEtcdHttpClient(peerCredentials)
  try {
    const [api, protection, members] = await Promise.all([
      server === undefined ? undefined : probeServer(server),
      readProtection(server, view),
      Promise.all((view?.members ?? []).map(async member => gatherMemberFacts(cluster, member, peerHttp)))
    ])
    // These checks change the effective user, so they must not overlap with the file reads above.
    const processFindings = await checkLocalProcesses(cluster, view)
    const drift = view === undefined || view.stale ? [] : await readDrift(cluster, view)
    const { backups, findings: backupFindings } = await checkBackups(platform)
    const findings = view === undefined
      ? [await diagnoseOutage(cluster, platform, { omitLateWrites: true })]
      : await checkView(cluster, view, peerHttp, platform)
    // An expired CA causes most other findings, so it comes first.
    findings.unshift(...await checkCas(cluster, view, platform, api))
    findings.push(...await diagnoseRecovery(cluster, view, peerHttp), ...diagnoseProtection(protection, view))
    // An unprotected controller, and a member that was removed or has lost its data, have more specific findings.
    const isUnprotected = protection?.controllers[0]?.state === 'unprotected'
    const isGone = findings.some(({ code }) => code === 'MemberRemoved' || code === 'MemberMissing')
    if (server !== undefined && api?.ok === false && !isUnprotected && !isGone) {
      findings.push(await diagnoseApi(server, api.message, startServer))
    }
    if (api?.warning !== undefined) findings.push(api.warning)
    findings.push(
      ...checkLocalCertificates(api, credentials),
      ...await checkIssuer(cluster, view),
      ...view === undefined ? [] : await checkClients(cluster, view),
      ...diagnoseMembers(members),
      ...diagnosePeerHosts(members),
      ...diagnoseDowngrade(members),
      ...view?.stale === false ? diagnoseLostSettings(view.settingsSource, cluster.node?.standalone === true) : [],
      ...diagnoseDrift(drift, platform?.remedies),
      ...diagnoseOverrides(filterSettings(view?.settings ?? {}), server?.overrides ?? {}),
      ...backupFindings,
      ...await checkEtcdutl(cluster, platform),
      ...processFindings
    )
    const reported = omitCaConsequences(server?.k0s === undefined ? findings : findings.map(addK0sHint))
    // Without a view, the number of controllers is unknown.
    return { findings: reported, protection: view && protection, backups }
  } finally {
    peerHttp.close()
  }
}

async function checkView (
  cluster: DoctorContext, view: ClusterView, peerHttp: EtcdHttpClient, platform: Platform | undefined
): Promise<Finding[]> {
  // Skip the measurements without quorum: the operator must first bring back the missing voters.
  const samples = lacksQuorum(view) ? [] : await samplePerformance(cluster.connection, peerHttp, view)
  const slowdowns = combineSlowdowns(samples, view)
  const accessFindings = await Promise.all([
    checkEndpoints(cluster.connection.client.endpoints, view),
    checkClientUrls(view),
    checkPeerSchemes(view, peerHttp),
    checkSharedUrl(cluster, view, API_TIMEOUT_MS),
    checkJoinUrls(cluster, view),
    checkRecordedFlags(cluster, view)
  ])
  // A server on this host has a finding of its own.
  const reliesOnOtherServer = platform !== undefined && cluster.server === undefined
  const k0s = cluster.server?.k0s
  const startRecord = k0s && await readStartRecord(k0s.recordDir)
  const findings = [
    ...await checkFormerControllers(startRecord, cluster.views, peerHttp),
    ...await checkReachability(view),
    ...diagnoseCluster(view, cluster.policy(), { slowdowns, adviseOnAbsence: platform?.orchestrator?.adviseOnAbsence }),
    ...accessFindings.flat(),
    ...await checkEqualAccess(cluster, view),
    ...reliesOnOtherServer ? diagnoseMissingServer(view) : [],
    // Hashing slows the members down, so it must follow the measurements.
    ...await checkConsistency(cluster, view)
  ]
  // Moving a member may delete its volume, which could have the only good data while anything else is wrong.
  if (findings.some(({ severity }) => severity === 'error')) return findings
  const placement = await platform?.orchestrator?.checkPlacement(view) ?? []
  return [...findings, ...placement.map(({ code, message, remediation }) => createFinding(code, message, remediation))]
}

async function checkBackups (platform: Platform | undefined): Promise<Report> {
  if (platform === undefined) return { findings: [] }
  try {
    const backups = await readBackupStatus(platform.memberDir)
    return { backups, findings: diagnoseBackups(backups, platform, Date.now()) }
  } catch (error) {
    const message = `Cannot check the scheduled backups: ${errorMessage(error)}.`
    const finding = createFinding('CheckIncomplete', message, 'Give the member\'s user access to them.')
    return { findings: [finding] }
  }
}

/** Checks that the server can issue certificates that the cluster accepts. */
export async function checkIssuer (cluster: DoctorContext, view: ClusterView | undefined): Promise<Finding[]> {
  const { etcdCaFile: caFile, caKeyFile } = cluster.node ?? {}
  if (caKeyFile === undefined) return []
  const failure = (message: string): Finding[] =>
    [createFinding('IssuerUnusable', 'Cannot issue valid certificates to joiners.', message)]
  if (caFile === undefined) {
    const problem = await findPkiDirProblem(cluster, dirname(caKeyFile), view)
    return problem === undefined ? [] : failure(`Correct --pki-dir, and restart the server: ${problem}.`)
  }
  try {
    const ca = selectIssuer(await readNodeTrust(cluster.node), 'peer')
    if (ca === undefined) return failure(`Restore the missing file ${caFile}.`)
    const check = createIssuerCheck({
      caFile,
      serverCerts: () => listClientCertificates(cluster),
      clientCredentials: cluster.node?.standalone === true ? undefined : () => cluster.credentials
    })
    const error = await check(ca, view)
    return error === undefined ? [] : failure(error)
  } catch (error) {
    if (error instanceof PkiError) return failure(error.message)
    throw error
  }
}

/** Explains why an attached server has found no etcd CA in its `--pki-dir`, if its joiners need one. */
async function findPkiDirProblem (
  { server }: DoctorContext, pkiDir: string, view: ClusterView | undefined
): Promise<string | undefined> {
  const isAttached = server !== undefined && server.memberDir === undefined
  if (!isAttached || view === undefined || !await needsIssuedCertificates(view)) return undefined
  const caFile = findPair(pkiDir, 'ca')?.cert
  return caFile && explainMissingEtcdCa({ caFile, etcdBundleFile: server.etcd.ca, ...inspectEtcdDir(pkiDir) })
}

/** Checks this host's certificates. One with several purposes, such as a self-signed one, is reported once. */
function checkLocalCertificates (api: ApiProbeResult | undefined, { cert }: EtcdCredentials): Finding[] {
  const remediation = 'Renew the certificate with its issuer. Running processes reload it automatically.'
  const diagnose = (label: string, certificate: Buffer): Finding[] =>
    diagnoseCertificate(label, readValidity(certificate), Date.now(), remediation)
  const findings = api?.ok === true ? diagnose('The API certificate', api.cert) : []
  if (cert === undefined || (api?.ok === true && api.cert.equals(new X509Certificate(cert).raw))) return findings
  return [...findings, ...diagnose('The etcd client certificate', cert)]
}

async function gatherMemberFacts (
  { connection }: DoctorContext, member: ObservedMember, peerHttp: EtcdHttpClient
): Promise<MemberFacts> {
  const [peerUrl = ''] = member.peerUrls
  const sentAtMs = Date.now()
  const peerResponse = await peerHttp.get(peerUrl, '/version', READ_TIMEOUT_MS)
  const receivedAtMs = Date.now()
  const metrics = member.status && await connection.memberClients.metrics(member, READ_TIMEOUT_MS)
  const downgrade = member.ready ? await peerHttp.get(peerUrl, '/downgrade/enabled', READ_TIMEOUT_MS) : undefined
  return {
    name: formatMember(member),
    unresolvedHost: findUnresolvedHost(member),
    isDowngrading: verifiedPayload(downgrade)?.text === 'true',
    clockSkewMs: estimateClockSkewMs(peerResponse, sentAtMs, receivedAtMs),
    hasRoleMismatch: !member.isLearner && metrics?.isLearner === true
  }
}

/** A lookup that is only slow shows nothing about the name. */
function findUnresolvedHost ({ isLearner, lookupFailure, peerUrls }: ObservedMember): string | undefined {
  return isLearner || lookupFailure === undefined || lookupFailure === 'timeout' ? undefined : listHosts(peerUrls)[0]
}

/**
 * Returns the smallest clock skew that explains a response's Date header: positive if the member's clock is ahead of
 * ours, negative if it is behind. The header is truncated to seconds, so the true time may be up to 1 s later.
 */
function estimateClockSkewMs (response: EtcdHttpResult, sentAtMs: number, receivedAtMs: number): number | undefined {
  // A wrong clock is one reason why verification fails.
  const dateMs = Date.parse(unverifiedPayload(response)?.date ?? '')
  if (Number.isNaN(dateMs)) return undefined
  return dateMs > receivedAtMs ? dateMs - receivedAtMs : Math.min(0, dateMs + 1_000 - sentAtMs)
}

/** Checks the flags, disks and file descriptors of the local etcd processes. */
async function checkLocalProcesses ({ node }: DoctorContext, view: ClusterView | undefined): Promise<Finding[]> {
  const findings: Finding[] = []
  const skippedPids = await inspectEtcdProcesses(async ({ pid, flags, environment, dataDir }) => {
    const label = `etcd (PID ${pid})`
    findings.push(...diagnoseProxy(label, environment), ...diagnoseFlags(label, flags))
    // A member whose metrics can still be read is reported by its name.
    const member = view?.members.find(({ name }) => name === flags.get('name'))
    if (member?.descriptors === undefined) findings.push(...diagnoseDescriptors(label, await readDescriptors(pid)))
    // The disk of a member that Lockkeeper manages is checked even while etcd is down.
    const space = node?.memberDir === undefined ? await readFreeSpace(dataDir).catch(() => undefined) : undefined
    const givenDir = flags.get('data-dir')
    if (space === undefined || givenDir === undefined) return
    const copies = (await listDefragCopies(dataDir)).map(copy => join(givenDir, copy))
    findings.push(...diagnoseDisk(label, space, copies))
  })
  if (skippedPids.length > 0) {
    findings.push(createFinding(
      'CheckIncomplete',
      `etcd processes owned by other users were not checked (PIDs: ${skippedPids.join(', ')}).`,
      'If any of them is a member of this cluster, run `lockkeeper doctor --etcd-endpoints …` as its owner.'
    ))
  }
  return findings
}

async function checkClients ({ node, deps }: DoctorContext, view: ClusterView): Promise<Finding[]> {
  // An unreadable state file has a finding of its own.
  const member = node?.memberDir && await readMemberFile(node.memberDir).catch(() => undefined)
  return checkClientCertificates(deps.store, { ...view, retiredCas: member?.retiredCas })
}
