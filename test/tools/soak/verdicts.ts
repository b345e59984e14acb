/** Judges the state of the hosts after a round. These functions perform no I/O, and know hosts by their names. */
import type { FindingCode } from '../../../src/api/schemas/finding-codes.ts'
import type { Finding } from '../../../src/api/status/findings.ts'
import { findJson } from '../audit/rules.ts'
import type { Interval, Member, Operation } from './history.ts'
import { canFormQuorum, wasWritable } from './rules.ts'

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
