/** Derives findings from a cluster view for `status`, `doctor` and the status page. */
import type { Policy } from '../../admission/rules/policy.ts'
import { formatMember } from '../../admission/rules/quorum.ts'
import type { ClusterView, Slowdown } from '../../admission/rules/types.ts'
import { admissionBlocker, checkEtcdVersion, checkPeerUrlsPlain } from '../../admission/rules/verdict.ts'
import { formatExpiry } from '../../lib/duration.ts'
import { REASONS } from '../../lib/reasons.ts'
import { isRenewalOverdue } from '../../pki/validity.ts'
import type { Validity } from '../../pki/validity.ts'
import { diagnoseAlarms, diagnoseDatabases } from './database.ts'
import { diagnoseMemberDescriptors } from './descriptors.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'
import { diagnoseJoins } from './join-findings.ts'
import { diagnoseMaintenance } from './maintenance.ts'
import { describeRotation } from './rotation.ts'
import { diagnoseSlowdown } from './slowdown-findings.ts'
import { listPublishedSlowdowns } from './slowdowns.ts'
import { diagnosePeerConnections, diagnoseVoters } from './voter-findings.ts'
import type { AbsenceAdvisor } from './voter-findings.ts'

export interface FindingOptions {
  /** By default, those that the servers have published. */
  readonly slowdowns?: readonly Slowdown[]
  readonly adviseOnAbsence?: AbsenceAdvisor | undefined
}

/**
 * Returns the findings on cluster health and admission.
 * @param nowMs the wall-clock time, which is accurate enough because findings never affect admission
 */
export function collectFindings (
  view: ClusterView, policy: Policy, nowMs = Date.now(), options: FindingOptions = {}
): Finding[] {
  const { slowdowns = listPublishedSlowdowns(view), adviseOnAbsence } = options
  const blocker = admissionBlocker(view, policy)
  // The voters come first, because most other remedies refuse to run while one is missing.
  const findings = [...diagnoseVoters(view, policy, nowMs, adviseOnAbsence), ...diagnoseAlarms(view)]
  findings.push(
    ...diagnoseMaintenance(view, nowMs),
    ...diagnoseDatabases(view),
    ...diagnoseMemberDescriptors(view),
    ...diagnoseEtcdVersion(view),
    ...diagnoseUnsafePeerUrl(view),
    ...slowdowns.map(slowdown => diagnoseSlowdown(view, slowdown)),
    ...diagnosePeerConnections(view),
    ...diagnoseJoins(view, policy, nowMs),
    ...view.rotation.length > 0 ? [diagnoseRotation(view)] : diagnoseCaMismatch(view),
    ...diagnoseServerVersions(view),
    ...diagnoseMemberCertificates(view, nowMs)
  )
  if (view.pause !== undefined) {
    const { user, reason } = view.pause
    const message = `Admission is paused by ${user}: ${reason}.`
    findings.push(createFinding('AdmissionPaused', message))
  }
  if (blocker?.reason === 'ClusterFull' || blocker?.reason === 'Defragmenting') {
    const message = `Admission is blocked: ${blocker.detail}.`
    findings.push(createFinding('AdmissionBlocked', message, REASONS[blocker.reason].remediation))
  }
  return findings
}

/**
 * Reports a certificate that has expired or is overdue for renewal.
 * @param label names the certificate at the start of a sentence
 */
export function diagnoseCertificate (label: string, validity: Validity, nowMs: number, remediation: string): Finding[] {
  if (!isRenewalOverdue(validity, nowMs)) return []
  const expiry = formatExpiry(new Date(validity.notAfterMs).toISOString(), nowMs)
  const message = `${label} ${validity.notAfterMs < nowMs ? 'expired' : 'expires'} on ${expiry}.`
  return [createFinding('CertificateExpiring', message, remediation)]
}

function diagnoseMemberCertificates ({ members }: ClusterView, nowMs: number): Finding[] {
  const remediation = 'If Lockkeeper issued it, run `lockkeeper member sync` on that host to renew it or to see why ' +
    'renewal fails. Otherwise renew it with its issuer. etcd needs no restart.'
  return members.flatMap(member => member.certificate === undefined
    ? []
    : diagnoseCertificate(`The peer certificate of ${formatMember(member)}`, member.certificate, nowMs, remediation))
}

/** Reports an etcd that is not known to support learners. */
export function diagnoseEtcdVersion (view: ClusterView): Finding[] {
  const blocker = checkEtcdVersion(view)
  if (blocker === undefined) return []
  return [createFinding('EtcdVersionUnsupported', `${blocker.detail}.`)]
}

function diagnoseUnsafePeerUrl (view: ClusterView): Finding[] {
  const blocker = checkPeerUrlsPlain(view)
  if (blocker === undefined) return []
  return [createFinding('UnsafePeerURL', `No host can join: ${blocker.detail}.`)]
}

/** Reports that no server is registered. Only a command can observe that. */
export function diagnoseMissingServer (view: ClusterView): Finding[] {
  // A server cannot register during an alarm, and a stale view has no registrations.
  if (view.replicas.length > 0 || view.stale || view.alarms.length > 0) return []
  return [createFinding('NoServer',
    'No server is connected to the cluster. No host can join, and a member without the CA key cannot renew its ' +
    'certificates.')]
}

function diagnoseRotation (view: ClusterView): Finding {
  const { message, remediation } = describeRotation(view)
  return createFinding('CaRotating', message, remediation)
}

function diagnoseServerVersions ({ replicas }: ClusterView): Finding[] {
  const versions = [...new Set(replicas.map(({ version }) => version))].sort()
  if (versions.length < 2) return []
  const groups = versions.map(version => {
    const servers = replicas.filter(replica => replica.version === version)
      .map(({ address, host }) => host === undefined ? address : `${address} (${host})`)
    return `${version} at ${servers.join(', ')}`
  })
  const message = `The servers run different versions of Lockkeeper: ${groups.join('; ')}.`
  return [createFinding('MixedServerVersions', message)]
}

function diagnoseCaMismatch ({ replicas }: ClusterView): Finding[] {
  const fingerprintByAddress = new Map(replicas.map(({ address, caFingerprint }) => [address, caFingerprint]))
  if (replicas.every(({ address, caFingerprint }) => caFingerprint === fingerprintByAddress.get(address))) return []
  return [createFinding('CaMismatch',
    'Server replicas behind the same address use different CAs, so joiners trust only some of them.')]
}
