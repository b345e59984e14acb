/** Combines the state of a controller's own k0s with the checks of its cluster. */
import type { FindingCode } from '../api/finding-codes.ts'
import { createFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'
import type { Report } from './cluster-survey.ts'

/** What the checks report merely because k0s is down. Their remedies would mislead. */
const CONSEQUENCES: readonly FindingCode[] =
  ['EtcdUnavailable', 'JoinApiUnreachable', 'IssuerUnusable', 'ControllerUnverified']

/** Puts the finding about k0s first, in place of its consequences. */
export function addK0sFinding (report: Report, finding: Finding): Report {
  const { code, message, remediation } = finding
  const hasEtcdResponded = report.protection !== undefined
  const omitted = hasEtcdResponded ? [code] : [code, ...CONSEQUENCES]
  const others = report.findings.filter(other => !omitted.includes(other.code))
  // With --enable-worker, a working controller is in this state until its kubelet has credentials.
  const mayBeHealthy = hasEtcdResponded && code === 'K0sNotReady'
  const first = mayBeHealthy ? createFinding(code, message, remediation, 'warning') : finding
  return { ...report, findings: [first, ...others] }
}
