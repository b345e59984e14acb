/** What `status`, `doctor` and the status page report. finding-table.ts describes each code. */
import type { Wait } from '../../admission/rules/types.ts'
import { REASONS } from '../../lib/reasons.ts'
import type { FindingCode } from '../schemas/finding-codes.ts'
import { FINDINGS } from './finding-table.ts'
import type { FindingRow, Severity } from './finding-table.ts'

export interface Finding {
  readonly code: FindingCode
  readonly severity: Severity
  /** A description of the problem, in complete sentences. */
  readonly message: string
  /** Instructions for the operator, with commands in backticks. */
  readonly remediation: string
}

/** For a module that `lockkeeper join` loads, which must not import the table. Its caller creates the finding. */
export type UnratedFinding = Omit<Finding, 'severity'>

/** The codes whose row has a field. */
type CodeWith<Field extends keyof FindingRow> = {
  [Code in FindingCode]: Field extends keyof typeof FINDINGS[Code] ? Code : never
}[FindingCode]

/** Creates a finding. What the caller omits comes from the code's row in {@link FINDINGS}. */
export function createFinding (code: CodeWith<'remediation'>, message: string): Finding
export function createFinding (code: FindingCode, message: string, remediation: string): Finding
export function createFinding (
  code: CodeWith<'exception'>, message: string, remediation: string, severity: Severity
): Finding
export function createFinding (code: FindingCode, message: string, remediation?: string, severity?: Severity): Finding {
  const row: FindingRow = FINDINGS[code]
  return { code, severity: severity ?? row.severity, message, remediation: remediation ?? row.remediation ?? '' }
}

/** Converts a failure to read the cluster state into a finding. */
export function unavailableFinding ({ reason, detail }: Wait): Finding {
  if (reason === 'EndpointsDisagree') return createFinding('EndpointsDisagree', `${detail}.`)
  return createFinding('EtcdUnavailable', `${detail}.`, REASONS[reason].remediation)
}

/** Findings that share their remediation, which then needs to be shown only once. */
interface FindingGroup {
  readonly findings: readonly Finding[]
  readonly remediation: string
}

/** Groups findings by their remediation, in the order of each group's first finding. */
export function groupByRemediation (findings: readonly Finding[]): FindingGroup[] {
  return [...new Set(findings.map(({ remediation }) => remediation))].map(remediation =>
    ({ findings: findings.filter(finding => finding.remediation === remediation), remediation }))
}
