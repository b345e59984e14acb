/** Compares a new member's access flags with those of the other members. Their values are printed, never applied. */
import {
  asksForCertificate, COMPARED_FLAGS, hasWildcard, isDisputed, isListenFlag, isRestrictive, toComparable
} from '../../../etcd/access-flags.ts'
import type { AccessFlags, MemberAccessFlags } from '../../../etcd/access-flags.ts'
import type { Scheme } from '../../../etcd/client-terms.ts'
import { nameFlags } from '../../../etcd/flags.ts'
import { urlHost } from '../../../lib/net.ts'
import { sanitize } from '../../../lib/sanitize.ts'
import type { AccessWarning, Comparison, ProspectiveMember } from './comparison.ts'
import { chooseClientListeners, choosePeerListeners, listExposedAddresses } from './listeners.ts'

interface Facts extends ProspectiveMember {
  readonly own: AccessFlags
  readonly members: readonly MemberAccessFlags[]
  /** The scheme with which the other members serve loopback. */
  readonly loopback: Scheme
}

/**
 * How the new member compares in one flag.
 * - same: it agrees with the others, it listens on fewer addresses, or the flag has no effect.
 * - unknown: the flag of no other member can be read.
 * - explicit: it differs at the operator's request.
 * - wider: only the new member has a wildcard listener.
 * - unprotected: by default, it has a wildcard listener on a port that asks for no certificate. The other members'
 *   listeners do not matter, because their wildcard address may be that of a container, or be behind a firewall.
 * - exposed: it serves clients without a certificate on another network than the others do.
 * - different: it differs in any other way.
 */
type Verdict = 'same' | 'unknown' | 'explicit' | 'wider' | 'unprotected' | 'exposed' | 'different'

type FlagSelector = (verdict: Verdict) => string[]
type Assignment = readonly [name: string, value: string]

const RECORD = 'a record in etcd, which any etcd client can change'
const GUIDE = 'See "Access flags" in docs/existing-etcd.md'

/** Compares every access flag, and returns the flags that remove the differences. */
export function compareAccessFlags (facts: Facts): Comparison {
  const select: FlagSelector = verdict => COMPARED_FLAGS.filter(name => judgeFlag(facts, name) === verdict)
  const tooOpen = [...select('wider'), ...select('unprotected'), ...select('exposed')]
  const remedy = new Map([
    ...tooOpen.flatMap(name => narrowListeners(facts, name)),
    ...select('different').map(name => chooseValue(facts, name))
  ])
  const differences = describeDifferences(facts, select)
  // A server issues certificates only from a CA that both ports trust, but --cert-dir may bundle two CAs.
  const isPeerCaDecided = facts.hasIssuedCertificates || facts.config.extraFlags.values.has('peer-trusted-ca-file')
  const peerCaFile = isPeerCaDecided ? undefined : findSeparatePeerCa(facts)
  if (peerCaFile !== undefined) {
    remedy.set('peer-trusted-ca-file', peerCaFile)
    differences.push('the other members trust different files for clients and for peers, so this one could accept ' +
      'a client\'s certificate on its peer port')
  }
  return {
    differences,
    remedy,
    warnings: [...listDifferenceWarnings(facts, select), ...listUnknownWarnings(facts, select('unknown'))]
  }
}

function judgeFlag (facts: Facts, name: string): Verdict {
  const { own, members, config } = facts
  const ownValue = toComparable(own, name)
  if (ownValue === undefined) return 'same'
  const isExplicit = config.extraFlags.values.has(name)
  const isWildcard = isWildcardListener(own, name)

  const port = name === 'listen-peer-urls' ? 'peer' : 'client'
  if (isWildcard && !isExplicit && !asksForCertificate(own, port)) return 'unprotected'

  const isExposed = name === 'listen-client-urls' && listExposedAddresses(facts, own, 'client').length > 0
  if (isExposed) return isExplicit ? 'explicit' : 'exposed'

  const isUnknown = members.every(({ flags }) => flags[name] === undefined)
  if (isUnknown) return 'unknown'

  const models = selectModels(members, name)
  const agrees = models.length === 0 || models.some(({ flags }) => toComparable(flags, name) === ownValue)
  const isNarrower = isListenFlag(name) && !isWildcard
  if (agrees || isNarrower) return 'same'
  if (isExplicit) return 'explicit'
  return isWildcard ? 'wider' : 'different'
}

/** Returns the members whose value of a flag the new one should have. If they differ, those are the more closed. */
function selectModels (members: readonly MemberAccessFlags[], name: string): MemberAccessFlags[] {
  const comparable = members.filter(({ flags }) => toComparable(flags, name) !== undefined)
  const restrictive = comparable.filter(({ flags }) => isRestrictive(flags, name))
  return restrictive.length > 0 ? restrictive : comparable
}

function isWildcardListener (flags: AccessFlags, name: string): boolean {
  return isListenFlag(name) && hasWildcard(flags[name] ?? '')
}

function chooseValue ({ members, peerUrl }: Facts, name: string): Assignment {
  const value = selectModels(members, name)[0]?.flags[name] ?? ''
  if (name !== 'host-whitelist') return [name, value]
  // Another member's list need not have the hosts by which clients and Lockkeeper reach this one.
  const hosts = new Set([...value.split(','), urlHost(peerUrl), '127.0.0.1'])
  return [name, [...hosts].join(',')]
}

function narrowListeners (facts: Facts, name: string): Assignment[] {
  if (name === 'listen-peer-urls') return [...choosePeerListeners(facts)]
  const network = facts.own[name]?.startsWith('https:') === true ? 'https' : 'http'
  return [...chooseClientListeners(facts, network, facts.loopback)]
}

function describeDifferences ({ members }: Facts, select: FlagSelector): string[] {
  const differences: string[] = []
  const wildcard = 'this member would listen on all interfaces, because its peer URL has no IP address of this host'
  if (select('unprotected').length > 0) {
    differences.push(`${wildcard}, and would not ask every caller for a certificate. Check that the addresses in ` +
      'the following listen URLs are on a trusted network')
  } else if (select('wider').length > 0) {
    differences.push(`${wildcard}, but the other members do not`)
  }
  if (select('exposed').length > 0) {
    differences.push('this member would serve clients without a certificate on another network than the one ' +
      'through which this host reaches the others. If that one is not trusted, change the following listen address')
  }
  const different = select('different')
  if (different.length > 0) {
    const models = different.flatMap(name => selectModels(members, name))
    differences.push(`this member would differ from ${nameMembers(models)} in ${nameFlags(different)}`)
    if (models.some(({ isRecorded }) => isRecorded)) {
      differences.push(`check the following values against the members' own configuration: they come from ${RECORD}`)
    }
  }
  if (differences.length > 0 && isOutdated(members)) differences.push(describeOutdated(members))
  return differences
}

function listDifferenceWarnings ({ members, own }: Facts, select: FlagSelector): AccessWarning[] {
  const explicit = select('explicit')
  const disputed = select('same').filter(name => isDisputed(members, name))
  const messages: string[] = []
  if (explicit.length > 0) {
    const effect = explicit.some(name => isWildcardListener(own, name)) ? '. It listens on all interfaces' : ''
    messages.push(`this member differs from the others in ${nameFlags(explicit)}, because of its etcd flags${effect}`)
  }
  if (disputed.length > 0) {
    messages.push(`the other members differ in ${nameFlags(disputed)}, so this one cannot match them all`)
  }
  return messages.map(message => ({ code: 'AccessFlagsDiffer', message: `${message}. ${GUIDE}` }))
}

/** Says in one warning what could not be compared. */
function listUnknownWarnings (facts: Facts, unknown: readonly string[]): AccessWarning[] {
  const { members } = facts
  const doubts: string[] = []
  if (unknown.length > 0) {
    doubts.push(`could not compare these etcd flags with the other members: ${nameFlags(unknown)}. ` +
      'If those restrict access with any of them, give this member the same')
  }
  if (isOutdated(members)) doubts.push(describeOutdated(members))
  if (findSeparatePeerCa(facts) !== undefined) {
    doubts.push('the other members trust different files for clients and for peers, but this one trusts the same ' +
      'CAs on both ports. If those files differ, follow "Separate CAs for clients and peers" in ' +
      'docs/existing-etcd.md')
  }
  if (doubts.length === 0) return []
  return [{ code: 'AccessFlagsUnknown', message: `${doubts.join('. Also, ')}. ${GUIDE}` }]
}

/** Returns the other members' CA file for peers, if they have one for each port and the new member does not. */
function findSeparatePeerCa ({ members, own }: Facts): string | undefined {
  if (countTrustedCaFiles(own) !== 1) return undefined
  return members.find(({ flags }) => countTrustedCaFiles(flags) === 2)?.flags['peer-trusted-ca-file']
}

/** Returns 0 unless both ports ask for a certificate. */
function countTrustedCaFiles (flags: AccessFlags): number {
  const hasOpenPort = !asksForCertificate(flags, 'client') || !asksForCertificate(flags, 'peer')
  return hasOpenPort ? 0 : new Set([flags['trusted-ca-file'], flags['peer-trusted-ca-file']]).size
}

function isOutdated (members: readonly MemberAccessFlags[]): boolean {
  return members.some(({ isCurrent }) => !isCurrent)
}

function describeOutdated (members: readonly MemberAccessFlags[]): string {
  const names = nameMembers(members.filter(({ isCurrent }) => !isCurrent))
  return `the etcd flags of ${names} may have changed since they were recorded, and this member could not compare ` +
    'the current ones. To record those, run `lockkeeper install server` there again'
}

function nameMembers (members: readonly MemberAccessFlags[]): string {
  return [...new Set(members.map(({ member }) => sanitize(member)))].join(', ')
}
