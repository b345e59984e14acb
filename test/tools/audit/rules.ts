/** Judges what the audit has observed. These functions perform no I/O, and know hosts by their names. */
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import type { Finding } from '../../../src/api/status/findings.ts'
import { ERROR_PREFIX, EXIT } from '../../../src/lib/errors.ts'

/** These need an operator although the cluster works: its data has diverged, or it is about to reject writes. */
const ERRORS_OF_A_WHOLE_CLUSTER: readonly FindingCode[] = ['SplitBrain', 'QuotaAlmostFull']
const ERROR_EXIT_CODES: readonly number[] = [EXIT.failed, EXIT.usage, EXIT.refused]

export interface DoctorReport {
  readonly host: string
  /** `none` if `doctor` timed out, crashed or did not start. That is neither a pass nor the report of a problem. */
  readonly verdict: 'passed' | 'failed' | 'none'
  readonly findings: readonly Finding[]
}

/** Interprets a run of `doctor --json`. If it printed no report, its output becomes the only finding. */
export function parseDoctorReport (host: string, exitCode: number, output: string): DoctorReport {
  const isErrorExit = ERROR_EXIT_CODES.includes(exitCode)
  const json = findJson(output)
  if (json !== undefined && (exitCode === EXIT.success || isErrorExit)) {
    const { findings } = JSON.parse(json) as { findings: Finding[] }
    return { host, verdict: isErrorExit ? 'failed' : 'passed', findings }
  }
  const hasExplainedError = isErrorExit && output.split('\n').some(line => line.startsWith(ERROR_PREFIX))
  const finding: Finding =
    { code: 'CheckIncomplete', severity: 'error', message: `exit ${exitCode}`, remediation: output.trim() }
  return { host, verdict: hasExplainedError ? 'failed' : 'none', findings: [finding] }
}

/** Returns the JSON object in a command's output, which also has the lines of stderr. */
export function findJson (output: string): string | undefined {
  return /^\{.*^\}|^\{[^\n]*\}$/ms.exec(output)?.[0]
}

export interface DoctorFacts {
  /** One for each host that has a member installed. */
  readonly reports: readonly DoctorReport[]
  /** The hosts that serve clients, by cluster ID. */
  readonly serving: ReadonlyMap<string, ReadonlySet<string>>
  readonly isWhole: boolean
  /** The only cluster that has to report a split brain. Default: all */
  readonly keptId?: string
}

/** Describes how the verdicts of `doctor` differ from the observed state, or returns undefined if they agree. */
export function findDisagreement ({ reports, serving, isWhole, keptId }: DoctorFacts): string | undefined {
  const inconclusive = reports.find(({ verdict }) => verdict === 'none')
  if (inconclusive !== undefined) return `it gives no verdict on ${inconclusive.host}`
  if (serving.size > 1) return findUnreportedSplitBrain(reports, serving, keptId)

  const [servingHosts = new Set<string>()] = serving.values()
  const onServingHosts = reports.filter(({ host }) => servingHosts.has(host))
  const passedWhileDown = reports.find(({ host, verdict }) => verdict === 'passed' && !servingHosts.has(host))
  if (!isWhole) {
    const isReported = servingHosts.size === 0
      ? passedWhileDown === undefined
      : onServingHosts.some(({ verdict }) => verdict === 'failed')
    return isReported ? undefined : 'it exits with 0, but the cluster is not whole'
  }
  if (passedWhileDown !== undefined) return `it exits with 0 on ${passedWhileDown.host}, which does not serve`
  if (onServingHosts.length === 0) return 'it has run on no host that serves'
  const falseAlarm = onServingHosts.find(({ findings }) => findings.some(deniesWholeness))
  return falseAlarm && `it fails on ${falseAlarm.host}, but the cluster is whole`
}

function findUnreportedSplitBrain (
  reports: readonly DoctorReport[], serving: DoctorFacts['serving'], keptId: string | undefined
): string | undefined {
  const aware = reports.filter(({ findings }) => findings.some(({ code }) => code === 'SplitBrain'))
  for (const [clusterId, hosts] of serving) {
    const mustReport = keptId === undefined || clusterId === keptId
    const isReported = aware.some(({ host }) => hosts.has(host))
    if (mustReport && !isReported) return `two clusters keep serving, and ${clusterId} does not report it`
  }
  return undefined
}

function deniesWholeness ({ severity, code }: Finding): boolean {
  return severity === 'error' && !ERRORS_OF_A_WHOLE_CLUSTER.includes(code)
}
