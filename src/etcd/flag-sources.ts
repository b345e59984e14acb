/** Combines what is known of a member's access flags. etcd exposes its command line, but no other source of flags. */
import { isDeepStrictEqual } from 'node:util'
import { CERTIFICATE_RESTRICTIONS } from '../config/settings.ts'
import { CLOCK_SKEW_MS } from '../pki/validity.ts'
import { asksForCertificate, completeAccessFlags, isSelfSigned, mayUseTls, pickAccessFlags } from './access-flags.ts'
import type { AccessFlags, MemberAccessFlags } from './access-flags.ts'
import type { ClientTerms } from './client-terms.ts'
import { isWholeConfiguration } from './flags.ts'
import type { EtcdFlags } from './flags.ts'

/**
 * The field of a flag report that says when a server recorded it, in RFC 3339 and by the member's own clock.
 * The reports of Lockkeeper's members lack it, because they are renewed after every start.
 */
export const RECORDED_AT_FIELD = 'recorded-at'

const LISTEN_FLAGS = ['listen-client-urls', 'listen-peer-urls']

export interface FlagSources {
  /** Empty if it cannot be read. */
  readonly commandLine: EtcdFlags
  /**
   * The member's flag report in etcd. It may be old, and any etcd client may have written it. Empty if there is none,
   * and undefined if it cannot be read.
   */
  readonly report: EtcdFlags | undefined
  /** When the member's process started, in milliseconds since the epoch. Undefined if that is unknown. */
  readonly startedAtMs: number | undefined
}

/**
 * Returns a member's access flags. A flag counts as unset only if the others explain how the cluster was seen to
 * behave. Otherwise a flag that is merely hidden would lead to a remedy that opens the new member.
 */
export function combineFlagSources (
  { commandLine, report, startedAtMs }: FlagSources, terms: ClientTerms, nowMs: number
): Omit<MemberAccessFlags, 'member'> {
  const visible = pickAccessFlags(commandLine)
  // The report may have flags from the environment, however complete the command line looks.
  if (report === undefined) return { flags: visible, isRecorded: false, isCurrent: true }

  const completed = completeAccessFlags(commandLine)
  const hasUrls = isWholeConfiguration(commandLine) && LISTEN_FLAGS.every(name => commandLine.has(name))
  const isComplete = hasUrls && hasPeerTls(completed) && explainsTerms(completed, terms)
  const exposed = isComplete ? completed : visible

  const flags = { ...exposed, ...pickAccessFlags(report), ...visible }
  const usesReport = !isDeepStrictEqual(flags, exposed) && explainsTerms(flags, terms)
  if (!usesReport) return { flags: exposed, isRecorded: false, isCurrent: true }

  const recordedAt = report.get(RECORDED_AT_FIELD)
  const isCurrent = recordedAt === undefined || isFromThisRun(Date.parse(recordedAt), startedAtMs, nowMs)
  return { flags, isRecorded: true, isCurrent }
}

/**
 * Returns the restrictions that earlier joiners have, where those of the original members are unknown. That a joiner
 * lacks a revocation list proves nothing, but that it has one shows that the cluster needs it.
 */
export function inferRestrictions (
  originals: readonly MemberAccessFlags[], joiners: readonly MemberAccessFlags[]
): MemberAccessFlags[] {
  const unknown = CERTIFICATE_RESTRICTIONS.filter(name => !originals.some(({ flags }) => name in flags))
  return joiners.flatMap(joiner => {
    const restrictions = Object.entries(joiner.flags).filter(([name, value]) => unknown.includes(name) && value !== '')
    return restrictions.length === 0 ? [] : { ...joiner, flags: Object.fromEntries(restrictions) }
  })
}

/** Reports whether a record was made since the member started. A time in the future would outlast every restart. */
function isFromThisRun (recordedAtMs: number, startedAtMs: number | undefined, nowMs: number): boolean {
  return startedAtMs !== undefined && startedAtMs <= recordedAtMs && recordedAtMs <= nowMs + CLOCK_SKEW_MS
}

/** Reports whether the flags include what a peer port needs to trust the other members, if it has TLS. */
function hasPeerTls (flags: AccessFlags): boolean {
  return !mayUseTls(flags, 'peer') || isSelfSigned(flags, 'peer') || asksForCertificate(flags, 'peer')
}

function explainsTerms (flags: AccessFlags, { network, loopback, requiresCertificate }: ClientTerms): boolean {
  if (!mayUseTls(flags, 'client')) return network !== 'https' && loopback !== 'https'
  const hasCertificate = flags['cert-file'] !== '' || isSelfSigned(flags, 'client')
  return hasCertificate && asksForCertificate(flags, 'client') === requiresCertificate
}
