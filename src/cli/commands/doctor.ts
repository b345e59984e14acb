/** `lockkeeper doctor` */
import { X509Certificate } from 'node:crypto'
import { Command } from 'commander'
import { warningFinding, unavailableFinding, errorFinding } from '../../diagnostics/findings.ts'
import type { Finding } from '../../diagnostics/findings.ts'
import { describeOutage } from '../../admission/responses.ts'
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { configOption, clusterOptions } from '../../config/options.ts'
import type { ClusterFlags } from '../../config/options.ts'
import { inspectEtcdProcesses, trustedUids } from '../../diagnostics/etcd-processes.ts'
import {
  diagnoseCertificates, diagnoseDatabase, diagnoseFlags, diagnoseMembers, diagnoseProxy, diagnoseCluster
} from '../../diagnostics/doctor.ts'
import type { CertificateValidity, MemberFacts } from '../../diagnostics/doctor.ts'
import { listClientCertificates } from '../../etcd/client/credentials.ts'
import { fetchMetrics } from '../../etcd/probe/metrics.ts'
import { EtcdDataError } from '../../etcd/storage/data-file.ts'
import { readLearners } from '../../etcd/storage/local-member.ts'
import type { EtcdHttpResult, EtcdHttpClient } from '../../etcd/probe/peer-port.ts'
import { formatOutput } from '../../lib/sanitize.ts'
import { probeApi } from '../api-probe.ts'
import { readConfirmedView, withCluster } from '../cluster.ts'
import type { Cluster } from '../cluster.ts'
import { CommandError } from '../errors.ts'

const ASK_TIMEOUT_MS = 2_000

export function doctorCommand (): Command {
  const command = new Command('doctor')
    .summary('find problems and say what to do about them')
    .description('Checks this host\'s server and certificates, etcd\'s version and flags, ' +
      'and each member. Exits with 1 if something is wrong.')
    .option('--json', 'as JSON')
  for (const option of [configOption(), ...clusterOptions()]) command.addOption(option)
  return command.action(async (flags: ClusterFlags & { readonly json?: true }) => {
    const findings = await withCluster(flags, examine)
    const wrongs = findings.filter(({ severity: level }) => level === 'error').length
    process.stdout.write(`${formatOutput({ ok: wrongs === 0, findings }, flags.json === true, inWords)}\n`)
    if (wrongs > 0) throw new CommandError(`${wrongs === 1 ? 'one thing is' : `${wrongs} things are`} wrong`)
  })
}

function inWords ({ findings }: { readonly findings: readonly Finding[] }): string {
  if (findings.length === 0) return 'All is well.'
  const paragraphs = findings.map(({ severity: level, message: what, remediation: todo }) =>
    `${level.toUpperCase().padEnd(6)}  ${what}\n        ${todo}\n`)
  return paragraphs.join('')
}

async function examine (cluster: Cluster): Promise<Finding[]> {
  const { views, policy, server, credentials, peerCredentials } = cluster
  const view = await readConfirmedView(views)
  const { createEtcdHttpClient } = await import('../../etcd/probe/peer-port.ts')
  const asClient = createEtcdHttpClient(credentials)
  const asPeer = createEtcdHttpClient(peerCredentials)
  try {
    const [api, members] = await Promise.all([
      server === undefined ? undefined : probeApi(server),
      Promise.all((view?.members ?? []).map(async member => askMember(member, asClient, asPeer)))
    ])
    // Changes the effective user, so it must not overlap with the file reads above.
    const processFindings = await examineProcesses(view)
    const findings = view === undefined ? [unavailableFinding(describeOutage(views))] : diagnoseCluster(view, policy)
    if (typeof api === 'string') {
      findings.push(errorFinding(
        `Joiners cannot use the API at ${server?.url ?? ''}: ${api}.`,
        'Start the server: `lockkeeper serve`. If it runs, check its certificate, its `--external-url`, ' +
        'and the network in between.'
      ))
    }
    const certificates: FoundCertificate[] = []
    if (typeof api === 'object') {
      certificates.push(
        certificate('The certificate of the API', api.cert),
        certificate('The CA of the API', api.ca)
      )
    }
    if (credentials.cert !== undefined) certificates.push(certificate('The certificate for etcd', credentials.cert))
    for (const { name, cert } of members) {
      if (cert !== undefined) certificates.push(certificate(`The certificate of ${name}`, cert))
    }
    findings.push(...diagnoseCertificates(distinct(certificates), Date.now()), ...await examineIssuer(cluster, view))
    return [...findings, ...diagnoseMembers(members), ...processFindings]
  } finally {
    asClient.close()
    asPeer.close()
  }
}

/** Checks that the server can issue certificates that work in this cluster. */
async function examineIssuer (cluster: Cluster, view: ClusterView | undefined): Promise<Finding[]> {
  const { etcdCaFile: caFile, caKeyFile } = cluster.server ?? {}
  if (caFile === undefined || caKeyFile === undefined) return []
  const { createIssuerCheck } = await import('../../diagnostics/issuer.ts')
  const { PkiError, readPair } = await import('../../pki/files.ts')
  const failure = (message: string): Finding[] => [errorFinding('Joiners cannot get a working certificate.', message)]
  try {
    const ca = await readPair({ cert: caFile, key: caKeyFile })
    if (ca === undefined) return failure(`${caFile} is missing: restore it`)
    const error = await createIssuerCheck({ caFile, serverCerts: () => listClientCertificates(cluster) })(ca, view)
    return error === undefined ? [] : failure(error)
  } catch (error) {
    if (error instanceof PkiError) return failure(error.message)
    throw error
  }
}

interface FoundCertificate extends CertificateValidity {
  readonly fingerprint: string
}

function certificate (name: string, cert: string | Buffer): FoundCertificate {
  const { validFrom, validTo, fingerprint256: fingerprint } = new X509Certificate(cert)
  return { name, notBeforeMs: Date.parse(validFrom), notAfterMs: Date.parse(validTo), fingerprint }
}

/** One certificate may serve several purposes, such as a self-signed one that is its own CA. The first name is kept. */
function distinct (certificates: readonly FoundCertificate[]): FoundCertificate[] {
  const byFingerprint = new Map(certificates.map(one => [one.fingerprint, one] as const).reverse())
  return [...byFingerprint.values()].reverse()
}

type AskedMember = MemberFacts & { readonly cert: Buffer | undefined }

async function askMember (member: ObservedMember, asClient: EtcdHttpClient, asPeer: EtcdHttpClient): Promise<AskedMember> {
  const [peerUrl = ''] = member.peerUrls
  const [clientUrl = ''] = member.clientUrls
  const askedAtMs = Date.now()
  const version = await asPeer.get(peerUrl, '/version', ASK_TIMEOUT_MS)
  const answeredAtMs = Date.now()
  // A status proves that the client URL leads to this member: in a k0s cluster all members have the same one.
  const metrics = member.status === undefined ? undefined : await fetchMetrics(asClient, clientUrl, ASK_TIMEOUT_MS)
  return {
    name: formatMember(member),
    cert: typeof version === 'object' ? version.cert : undefined,
    clockSkewMs: aheadMs(version, askedAtMs, answeredAtMs),
    dbSizeBytes: member.status?.dbSizeBytes,
    hasRoleMismatch: !member.isLearner && metrics?.isLearner === true,
    quotaBytes: metrics?.quotaBytes
  }
}

/**
 * How far a member's clock is ahead of this host's, at least; negative when it is behind. Milliseconds.
 * The date of an HTTP answer is cut to whole seconds: its clock may be up to a second further.
 */
function aheadMs (answer: EtcdHttpResult, askedAtMs: number, answeredAtMs: number): number | undefined {
  const date = typeof answer === 'object' ? Date.parse(answer.date) : NaN
  if (Number.isNaN(date)) return undefined
  return date > answeredAtMs ? date - answeredAtMs : Math.min(0, date + 1_000 - askedAtMs)
}

/** Examines the etcds of this host, whose flags and databases can be seen nowhere else. */
async function examineProcesses (view: ClusterView | undefined): Promise<Finding[]> {
  const findings: Finding[] = []
  const skipped = await inspectEtcdProcesses(await trustedUids(), async ({ pid, flags, environment, dataDir }) => {
    const etcd = `etcd (process ${pid})`
    findings.push(...diagnoseProxy(etcd, environment), ...diagnoseFlags(etcd, flags))
    try {
      if (view !== undefined) findings.push(...diagnoseDatabase(etcd, await readLearners(dataDir), view))
    } catch (error) {
      if (!(error instanceof EtcdDataError)) throw error
      // Only a warning: the process may belong to another cluster.
      findings.push(warningFinding(
        `The database of ${etcd} was not checked: ${error.message.replaceAll(dataDir, flags.get('data-dir') ?? '.')}.`,
        'If it is a member of this cluster, see "A member\'s data is damaged" in docs/runbooks.md.'
      ))
    }
  })
  if (skipped.length > 0) {
    findings.push(warningFinding(
      `Processes named etcd were not checked, because they belong to other users: ${skipped.join(', ')}.`,
      'If one is a member of this cluster, run `lockkeeper doctor --etcd-endpoints …` as its user.'
    ))
  }
  return findings
}
