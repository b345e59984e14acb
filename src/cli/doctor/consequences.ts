/** Omits the findings that merely follow from another one, because their remedies would mislead. */
import type { FindingCode } from '../../api/schemas/finding-codes.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { Report } from './context.ts'

/** What the checks report merely because k0s is down. */
const K0S_CONSEQUENCES: readonly FindingCode[] =
  ['EtcdUnavailable', 'JoinApiUnreachable', 'IssuerUnusable', 'ControllerUnverified']

/** Why a member may be down that a restart cannot fix. */
const EXIT_CAUSES: readonly FindingCode[] = ['MemberFenced', 'MemberRemoved', 'MemberMissing']

/** Puts the finding about k0s first, in place of its consequences. */
export function addK0sFinding (report: Report, finding: Finding): Report {
  const { code, message, remediation } = finding
  const hasEtcdResponded = report.protection !== undefined
  const omitted = hasEtcdResponded ? [code] : [code, ...K0S_CONSEQUENCES]
  const others = report.findings.filter(other => !omitted.includes(other.code))
  // With --enable-worker, a working controller is in this state until its kubelet has credentials.
  const mayBeHealthy = hasEtcdResponded && code === 'K0sNotReady'
  const first = mayBeHealthy ? createFinding(code, message, remediation, 'warning') : finding
  return { ...report, findings: [first, ...others] }
}

/** Omits what follows from an expiring CA, because the remedies for that cannot work until the CA is renewed. */
export function omitCaConsequences (findings: readonly Finding[]): Finding[] {
  const isCaExpiring = findings.some(({ code, severity }) => code === 'CaExpiring' && severity === 'error')
  return findings.filter(({ code }) => !isCaExpiring || (code !== 'CertificateExpiring' && code !== 'IssuerUnusable'))
}

/** Omits etcd's last exit if the member is down on purpose or has lost its data, because a restart would not help. */
export function omitExplainedExit (findings: readonly Finding[]): Finding[] {
  const isExplained = findings.some(({ code }) => EXIT_CAUSES.includes(code))
  return findings.filter(({ code }) => !isExplained || code !== 'EtcdExited')
}

/** Omits that the other members reject a host whose address is missing, which has the same cause and remedy. */
export function omitExplainedRejection (findings: readonly Finding[]): Finding[] {
  const isExplained = findings.some(({ code }) => code === 'AddressMissing')
  return findings.filter(({ code }) => !isExplained || code !== 'HostUnrecognized')
}
