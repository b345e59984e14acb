/** Combines the state of a controller's own k0s with the checks of its cluster. */
import type { FindingCode } from '../api/finding-codes.ts'
import type { Finding } from '../status/findings.ts'
import type { Report } from './cluster-survey.ts'

/** What the checks report merely because k0s is down. Their remedies would mislead. */
const CONSEQUENCES: readonly FindingCode[] =
  ['EtcdUnavailable', 'JoinApiUnreachable', 'IssuerUnusable', 'ControllerUnverified']

/** Puts the finding about k0s first, in place of its consequences. */
export function addK0sFinding (report: Report, finding: Finding): Report {
  const hasEtcdResponded = report.protection !== undefined
  const omitted = hasEtcdResponded ? [finding.code] : [finding.code, ...CONSEQUENCES]
  const others = report.findings.filter(({ code }) => !omitted.includes(code))
  // With --enable-worker, a working controller is in this state until its kubelet has credentials.
  const mayBeHealthy = hasEtcdResponded && finding.code === 'K0sNotReady'
  return { ...report, findings: [mayBeHealthy ? { ...finding, severity: 'warning' } : finding, ...others] }
}
