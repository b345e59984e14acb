/** Judges the state of the hosts after a round. These functions perform no I/O, and know hosts by their names. */
import type { FindingCode } from '../../src/api/finding-codes.ts'
import { ERROR_PREFIX, EXIT } from '../../src/lib/errors.ts'
import type { Finding } from '../../src/status/findings.ts'
import type { Interval, Member, Operation } from './history.ts'
import { canFormQuorum, wasWritable } from './rules.ts'

/** These need an operator although the cluster works: its data has diverged, or it is about to reject writes. */
const ERRORS_OF_A_WHOLE_CLUSTER: readonly FindingCode[] = ['SplitBrain', 'QuotaAlmostFull']
const ERROR_EXIT_CODES: readonly number[] = [EXIT.failed, EXIT.usage, EXIT.refused]
/** These say that something is down, which takes more evidence than silence. */
const CODES_OF_AN_OUTAGE: readonly FindingCode[] = ['NoQuorum', 'MemberDown']
/** The remedies for a lost member, and for a lost majority. Both would harm a cluster that is only slow. */
const DESTRUCTIVE_ADVICE = [/member remove/, /Quorum is lost|quorum-is-lost/]

export interface RecoveryFacts {
  /** Empty if no client has read the cluster's member list. */
  readonly members: readonly Member[]
  /** The members that have their data, and that no command has stopped. */
  readonly startable: ReadonlyArray<{ readonly memberId: string, readonly host: string }>
  readonly servingHosts: readonly string[]
}

export type Recovery =
  | { readonly kind: 'recovered' }
  /** Too few voters can start, so nothing is promised. */
  | { readonly kind: 'exempt' }
  | { readonly kind: 'unknown' }
  | { readonly kind: 'down', readonly hosts: readonly string[] }

/** Judges whether a cluster serves on every voter that can start, if those are a quorum. */
export function judgeRecovery ({ members, startable, servingHosts }: RecoveryFacts): Recovery {
  if (members.length === 0) return { kind: 'unknown' }
  const voterIds = members.filter(({ isLearner }) => !isLearner).map(({ id }) => id)
  const voters = startable.filter(({ memberId }) => voterIds.includes(memberId))
  if (!canFormQuorum(members, voters.map(({ memberId }) => memberId))) return { kind: 'exempt' }
  const hosts = voters.map(({ host }) => host).filter(host => !servingHosts.includes(host))
  return hosts.length === 0 ? { kind: 'recovered' } : { kind: 'down', hosts }
}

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
function findJson (output: string): string | undefined {
  return /^\{.*^\}|^\{[^\n]*\}$/ms.exec(output)?.[0]
}

export interface DoctorFacts {
  /** One for each host that has a member installed. */
  readonly reports: readonly DoctorReport[]
  /** The hosts that serve clients, by cluster ID. */
  readonly serving: ReadonlyMap<string, ReadonlySet<string>>
  readonly isWhole: boolean
}

/** Describes how the verdicts of `doctor` differ from the observed state, or returns undefined if they agree. */
export function findDisagreement ({ reports, serving, isWhole }: DoctorFacts): string | undefined {
  const inconclusive = reports.find(({ verdict }) => verdict === 'none')
  if (inconclusive !== undefined) return `it gives no verdict on ${inconclusive.host}`
  if (serving.size > 1) return findUnreportedSplitBrain(reports, serving)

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
  reports: readonly DoctorReport[], serving: DoctorFacts['serving']
): string | undefined {
  const aware = reports.filter(({ findings }) => findings.some(({ code }) => code === 'SplitBrain'))
  for (const [clusterId, hosts] of serving) {
    const isReported = aware.some(({ host }) => hosts.has(host))
    if (!isReported) return `two clusters keep serving, and ${clusterId} does not report it`
  }
  return undefined
}

function deniesWholeness ({ severity, code }: Finding): boolean {
  return severity === 'error' && !ERRORS_OF_A_WHOLE_CLUSTER.includes(code)
}

/** A run of `status --json` or `doctor --json` while no member was worse than slow. */
export interface Diagnostic extends Interval {
  readonly command: string
  readonly host: string
  readonly output: string
}

export type SlowVerdict =
  | { readonly kind: 'kept' }
  | { readonly kind: 'unknown', readonly message: string }
  | { readonly kind: 'broken', readonly claims: readonly string[] }

/** Judges whether a command took a cluster or a member for dead, although writes were acknowledged throughout. */
export function judgeSlowDiagnosis (diagnostic: Diagnostic, operations: readonly Operation[]): SlowVerdict {
  if (!wasWritable(operations, diagnostic)) return { kind: 'unknown', message: 'writes paused while it ran' }
  const { output } = diagnostic
  const json = findJson(output)
  const report = JSON.parse(json ?? '{}') as { findings?: Finding[], admission?: { findings: Finding[] } }
  const findings = report.findings ?? report.admission?.findings ?? []
  const codes = CODES_OF_AN_OUTAGE.filter(code => findings.some(finding => finding.code === code))
  const advice = DESTRUCTIVE_ADVICE.flatMap(pattern => pattern.exec(output)?.[0] ?? [])
  const claims = [...codes.map(code => `reports ${code}`), ...advice.map(text => `advises "${text}"`)]
  if (claims.length > 0) return { kind: 'broken', claims }
  return json === undefined ? { kind: 'unknown', message: 'it printed no report' } : { kind: 'kept' }
}
