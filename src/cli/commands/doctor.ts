/** Gathers the inputs for the checks in src/doctor, and prints their findings. */
import { X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Command } from 'commander'
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import type { ProtectionStatus } from '../../api/schemas.ts'
import { clusterOptions, configOption } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { filterSettings } from '../../config/settings.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { readBackupStatus } from '../../member/backup/schedule.ts'
import { diagnoseBackups, formatBackupStatus } from '../../member/backup/status.ts'
import type { BackupStatus } from '../../member/backup/status.ts'
import { diagnoseCluster, diagnoseFlags, diagnoseMembers, diagnoseProxy } from '../../doctor/cluster.ts'
import type { MemberFacts } from '../../doctor/cluster.ts'
import { diagnoseDrift, diagnoseOverrides } from '../../doctor/drift.ts'
import { inspectEtcdProcesses, trustedUids } from '../../member/etcd/processes.ts'
import { PkiError, readPair } from '../../pki/files.ts'
import { diagnoseCertificate, errorFinding, START_SERVER, warningFinding } from '../../status/findings.ts'
import type { Finding } from '../../status/findings.ts'
import { diagnoseDisk } from '../../doctor/host.ts'
import { diagnoseProtection, formatProtection } from '../../k0s/protection.ts'
import { listClientCertificates } from '../../etcd/client/credentials.ts'
import { fetchMetrics } from '../../etcd/probe/metrics.ts'
import type { EtcdHttpClient, EtcdHttpResult } from '../../etcd/probe/http-client.ts'
import { readFreeSpace } from '../../member/etcd/disk.ts'
import { readLastFailure } from '../../member/install/systemd.ts'
import { errorMessage, LockkeeperError } from '../../lib/errors.ts'
import { formatOutput } from '../../lib/sanitize.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { readValidity } from '../../pki/validity.ts'
import type { ServerFile } from '../../server/server-file.ts'
import { probeApi } from '../../doctor/api-probe.ts'
import type { ApiProbeResult } from '../../doctor/api-probe.ts'
import { createIssuerCheck } from '../../status/issuer.ts'
import { readConfirmedView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { describeError, fileErrorRemediation } from '../errors.ts'
import { checkHost, checkReachability } from '../../doctor/host-survey.ts'
import { readDrift } from '../../doctor/drift-survey.ts'
import { findLocalNode } from '../node.ts'
import { readProtection } from '../../k0s/local-survey.ts'
import { diagnoseOutage, diagnoseSplitBrain } from '../../doctor/recovery.ts'
import { dropPrivilegesForNode } from '../state-owner.ts'

const REQUEST_TIMEOUT_MS = 2_000
const JOURNAL_TIMEOUT_MS = 5_000
const SEVERITY_WIDTH = 'WARNING  '.length

interface Report {
  readonly findings: readonly Finding[]
  readonly protection?: ProtectionStatus | undefined
  /** Undefined if this host takes no scheduled backups. */
  readonly backups?: BackupStatus | undefined
}

/** Creates the `lockkeeper doctor` command. */
export function doctorCommand (): Command {
  const command = new Command('doctor')
    .summary('diagnose problems and suggest fixes')
    .description('Checks this host\'s disk, address and connections, why its etcd last failed, ' +
      'the local server, its certificates, the etcd version and flags, and every member. ' +
      'Reports members whose flags differ from the cluster settings. ' +
      'On k0s, also checks that no controller bypasses admission. Exits with status 1 if any check reports an error.')
    .option('--json', 'print output as JSON')
  for (const option of [configOption(), ...clusterOptions()]) command.addOption(option)
  return command.action(async (flags: ClusterFlags & { readonly json?: true }) => {
    const report = await diagnose(flags)
    const errorCount = report.findings.filter(({ severity }) => severity === 'error').length
    process.stdout.write(`${formatOutput({ ok: errorCount === 0, ...report }, flags.json === true, formatReport)}\n`)
    if (errorCount > 0) throw new LockkeeperError(`found ${errorCount} ${errorCount === 1 ? 'error' : 'errors'}`)
  })
}

function formatReport ({ findings, protection, backups }: Report): string {
  const summaries = [protection && formatProtection(protection), backups && formatBackupStatus(backups, Date.now())]
  return [...summaries.filter(line => line !== undefined), formatFindings(findings)].join('\n')
}

function formatFindings (findings: readonly Finding[]): string {
  if (findings.length === 0) return 'No problems found.'
  return findings.flatMap(({ severity, message, remediation }) => [
    severity.toUpperCase().padEnd(SEVERITY_WIDTH) + message,
    ' '.repeat(SEVERITY_WIDTH) + remediation
  ]).join('\n')
}

async function diagnose (requested: ClusterFlags): Promise<Report> {
  // Only root may read the journal. Best effort: this host may have no systemd, or one that hangs.
  const timeout = sleep(JOURNAL_TIMEOUT_MS, undefined)
  const serviceFailure = await Promise.race([readLastFailure('etcd').catch(() => undefined), timeout])
  const flags = { ...requested, dataDir: dropPrivilegesForNode(requested.dataDir) }
  const memberDir = flags.etcdEndpoints === undefined ? (await findLocalNode(flags))?.memberDir : undefined
  if (memberDir === undefined || !existsSync(memberDir)) return withCluster(flags, runChecks)
  const report = await withCluster(flags, runChecks).catch((error: unknown): Report => {
    const remediation = fileErrorRemediation(error, memberDir) ?? 'If a certificate is missing or corrupt, restore it'
    const message = `Cannot check the cluster: ${describeError(error).message}.`
    return { findings: [errorFinding('CheckIncomplete', message, `${remediation}.`)] }
  })
  const hostFindings = await asMemberOwner(memberDir, async () => checkHost(memberDir, serviceFailure))
  return { ...report, findings: [...hostFindings, ...report.findings] }
}

async function runChecks (cluster: Cluster): Promise<Report> {
  const { views, policy, server, credentials, peerCredentials } = cluster
  const view = await readConfirmedView(views)
  const clientHttp = createEtcdHttpClient(credentials)
  const peerHttp = createEtcdHttpClient(peerCredentials)
  try {
    const [api, protection, members] = await Promise.all([
      server === undefined ? undefined : probeApi(server),
      readProtection(server, view),
      Promise.all((view?.members ?? []).map(async member => inspectMember(member, clientHttp, peerHttp)))
    ])
    // These checks change the effective user, so they must not overlap with the file reads above.
    const processFindings = await checkLocalProcesses(cluster)
    const drift = view === undefined || view.stale ? [] : await readDrift(cluster, view)
    const { backups, backupFindings } = await checkBackups(cluster)
    const findings = view === undefined ? [await diagnoseOutage(cluster)] : diagnoseCluster(view, policy())
    if (view !== undefined) findings.unshift(...await checkReachability(view))
    findings.push(...await diagnoseSplitBrain(cluster, view, peerHttp), ...diagnoseProtection(protection, view))
    // An unprotected local controller has a more specific finding.
    const isExplained = protection?.controllers[0]?.state === 'unprotected'
    if (server !== undefined && api?.ok === false && !isExplained) findings.push(apiFinding(server, api.message))
    findings.push(
      ...checkLocalCertificates(api, credentials),
      ...await checkIssuer(cluster, view),
      ...diagnoseMembers(members),
      ...diagnoseDrift(drift),
      ...diagnoseOverrides(filterSettings(view?.settings ?? {}), server?.overrides ?? {}),
      ...backupFindings,
      ...processFindings
    )
    // Without a view, the number of controllers is unknown.
    return { findings, protection: view && protection, backups }
  } finally {
    clientHttp.close()
    peerHttp.close()
  }
}

async function checkBackups ({ node }: Cluster): Promise<Pick<Report, 'backups'> & { backupFindings: Finding[] }> {
  try {
    if (node?.memberDir === undefined) return { backups: undefined, backupFindings: [] }
    const backups = await readBackupStatus(node.memberDir)
    return { backups, backupFindings: diagnoseBackups(backups, node.memberDir, Date.now()) }
  } catch (error) {
    const message = `Cannot check the scheduled backups: ${errorMessage(error)}.`
    const finding = warningFinding('CheckIncomplete', message, 'Give the member\'s user access to them.')
    return { backups: undefined, backupFindings: [finding] }
  }
}

function apiFinding ({ url, k0s }: ServerFile, cause: string): Finding {
  const remediation = k0s === undefined
    ? `${START_SERVER}. If the server is already running, check its certificate, \`--external-url\`, and the network.`
    : 'Tokens point to this URL. Check spec.api.externalAddress and spec.api.address in the k0s configuration, ' +
      'and that every controller behind that address runs Lockkeeper.'
  return errorFinding('JoinApiUnreachable', `Cannot connect to the join API at ${url}: ${cause}.`, remediation)
}

/** Checks that the server can issue certificates that the cluster accepts. */
async function checkIssuer (cluster: Cluster, view: ClusterView | undefined): Promise<Finding[]> {
  const { etcdCaFile: caFile, caKeyFile } = cluster.node ?? {}
  if (caFile === undefined || caKeyFile === undefined) return []
  const failure = (message: string): Finding[] =>
    [errorFinding('IssuerUnusable', 'Cannot issue valid certificates to joiners.', message)]
  try {
    const ca = await readPair({ cert: caFile, key: caKeyFile })
    if (ca === undefined) return failure(`Restore the missing file ${caFile}.`)
    const error = await createIssuerCheck({ caFile, serverCerts: () => listClientCertificates(cluster) })(ca, view)
    return error === undefined ? [] : failure(error)
  } catch (error) {
    if (error instanceof PkiError) return failure(error.message)
    throw error
  }
}

/** Checks this host's certificates. One with several purposes, such as a self-signed one, is reported once. */
function checkLocalCertificates (api: ApiProbeResult | undefined, { cert }: Cluster['credentials']): Finding[] {
  const certificates = Object.entries({
    ...api?.ok === true && { 'The API certificate': api.cert, 'The API CA certificate': api.ca },
    'The etcd client certificate': cert
  })
  const remediation = 'Renew the certificate with its issuer. Running processes reload it automatically.'
  const seen = new Set<string>()
  return certificates.flatMap(([label, certificate]) => {
    if (certificate === undefined) return []
    const { fingerprint256 } = new X509Certificate(certificate)
    if (seen.has(fingerprint256)) return []
    seen.add(fingerprint256)
    return diagnoseCertificate(label, readValidity(certificate), Date.now(), remediation)
  })
}

async function inspectMember (
  member: ObservedMember, clientHttp: EtcdHttpClient, peerHttp: EtcdHttpClient
): Promise<MemberFacts> {
  const [peerUrl = ''] = member.peerUrls
  const [clientUrl = ''] = member.clientUrls
  const sentAtMs = Date.now()
  const peerResponse = await peerHttp.get(peerUrl, '/version', REQUEST_TIMEOUT_MS)
  const receivedAtMs = Date.now()
  // All k0s members advertise the same client URL. Only a Status response proves that the URL reaches this member.
  const metrics = member.status && await fetchMetrics(clientHttp, clientUrl, REQUEST_TIMEOUT_MS)
  return {
    name: formatMember(member),
    clockSkewMs: estimateClockSkewMs(peerResponse, sentAtMs, receivedAtMs),
    dbSizeBytes: member.status?.dbSizeBytes,
    hasRoleMismatch: !member.isLearner && metrics?.isLearner === true,
    quotaBytes: metrics?.quotaBytes
  }
}

/**
 * Returns the smallest clock skew that explains a response's Date header: positive if the member's clock is ahead of
 * ours, negative if it is behind. The header is truncated to seconds, so the true time may be up to 1 s later.
 */
function estimateClockSkewMs (response: EtcdHttpResult, sentAtMs: number, receivedAtMs: number): number | undefined {
  if (typeof response !== 'object') return undefined
  // A wrong clock is one reason why verification fails.
  const dateMs = Date.parse(response.isVerified ? response.date : response.unverified.date)
  if (Number.isNaN(dateMs)) return undefined
  return dateMs > receivedAtMs ? dateMs - receivedAtMs : Math.min(0, dateMs + 1_000 - sentAtMs)
}

/** Checks the flags and disks of the local etcd processes, which cannot be inspected over the network. */
async function checkLocalProcesses ({ node }: Cluster): Promise<Finding[]> {
  const findings: Finding[] = []
  const skippedPids = await inspectEtcdProcesses(await trustedUids(), async ({ pid, flags, environment, dataDir }) => {
    const label = `etcd (PID ${pid})`
    findings.push(...diagnoseProxy(label, environment), ...diagnoseFlags(label, flags))
    // The disk of a member that Lockkeeper manages is checked even while etcd is down.
    const space = node?.memberDir === undefined ? await readFreeSpace(dataDir).catch(() => undefined) : undefined
    if (space !== undefined && flags.has('data-dir')) findings.push(...diagnoseDisk(label, space))
  })
  if (skippedPids.length > 0) {
    findings.push(warningFinding(
      'CheckIncomplete',
      `etcd processes owned by other users were not checked (PIDs: ${skippedPids.join(', ')}).`,
      'If any of them is a member of this cluster, run `lockkeeper doctor --etcd-endpoints …` as its owner.'
    ))
  }
  return findings
}
