/** Counts how often each rule fires (see instrument.ts), and how often joiners receive each reason to wait. */
import { REASONS } from '../../../src/lib/reasons.ts'
import type { RetryableReason } from '../../../src/lib/reasons.ts'

/** The rules that the simulation cannot reach, by the start of their name. Unit tests cover them. */
export const EXCLUSIONS: Readonly<Record<string, string>> = {
  'validateNodeName:': 'the HTTP API validates the request',
  'validatePeerAddresses:': 'simulated hosts have no IP addresses',
  'parsePeerHost:': 'parses URLs, and simulated hosts have no IP addresses',
  'checkPeerUrlAllowed: mustWait': 'simulated hosts have no IP addresses, so --peer-cidr is never set',
  'validatePeerUrlForCluster: \'the members': 'no simulated cluster runs on loopback',
  'checkLearnerReady: \'the server cannot verify': 'simulated members have no certificates',
  'checkLeaderCertificate:': 'simulated members have no certificates',
  'checkCanAddLearner: checkLeaderCertificate': 'simulated members have no certificates',
  'response: LeaderCertificateExpired': 'simulated members have no certificates',
  'checkAdmissionOpen: mustWait(\'CaRotating': 'simulated members have no certificates',
  'response: CaRotating': 'simulated members have no certificates',
  'findEvictionCause: \'removal': 'a default message, for a record that was edited by hand',
  'promotionBlocker: `eviction': 'appears only in messages, because the reconciler evicts such a learner first',
  'response: EtcdPermissionDenied': 'the simulated etcd has no authentication',
  'response: ClusterUnconfirmed': 'the simulated servers run beside no k0s controller',
  'response: EndpointsDisagree': 'the simulation has only one cluster',
  'response: CaFilesUnavailable': 'the CA files are not simulated',
  'response: TokenStoreUnavailable': 'the token store is not simulated'
}

interface Rule {
  readonly name: string
  readonly exclusion: string | undefined
  count: number
  /** The number of seeds in which the rule fired. */
  seeds: number
  lastSeed?: number
}

const rules: Rule[] = []
let currentSeed = 0
let isCounting = true

/** Registers a rule. Returns an identity function that counts the rule as fired if its argument is defined. */
export function defineRule (name: string): <T>(decision: T) => T {
  const exclusion = Object.entries(EXCLUSIONS).find(([prefix]) => name.startsWith(prefix))?.[1]
  const rule: Rule = { name, exclusion, count: 0, seeds: 0 }
  rules.push(rule)
  return decision => {
    if (decision === undefined || !isCounting) return decision
    rule.count++
    if (rule.lastSeed !== currentSeed) rule.seeds++
    rule.lastSeed = currentSeed
    return decision
  }
}

/** Calls a synchronous function without counting the rules that it evaluates. */
export function withoutCounting<T> (report: () => T): T {
  const wasCounting = isCounting
  isCounting = false
  try {
    return report()
  } finally {
    isCounting = wasCounting
  }
}

const responseCounters = new Map(Object.entries(REASONS).filter(([, { status }]) => status === 503)
  .map(([reason]) => [reason, defineRule(`response: ${reason}`)]))

/** Counts a response. Some reasons come from the queue or from etcd rather than from a rule. */
export function countResponse (reason: RetryableReason): void { responseCounters.get(reason)?.(reason) }

/** Attributes the rules that fire from now on to a seed. */
export function startCounting (seed: number): void { currentSeed = seed }

/** Formats the counts as a table, followed by an `uncovered:` line for each rule that should have fired. */
export function formatRuleCounts (): string {
  const row = (seeds: number | string, count: number | string, name: string): string =>
    `${String(seeds).padStart(5)} ${String(count).padStart(7)}  ${name}`
  const included = rules.filter(({ exclusion }) => exclusion === undefined)
  const uncovered = included.filter(({ count }) => count === 0)
  return [
    row('seeds', 'fired', 'rule'),
    ...included.map(({ seeds, count, name }) => row(seeds, count, name)),
    ...Object.entries(EXCLUSIONS).map(([prefix, reason]) => `excluded: ${prefix} (${reason})`),
    ...uncovered.map(({ name }) => `uncovered: ${name}`),
    `${included.length - uncovered.length} of ${included.length} rules fired; ` +
    `${rules.length - included.length} more are excluded`
  ].join('\n')
}
