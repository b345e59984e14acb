/** The checks of `lockkeeper doctor`, as pure functions. */
import { warningFinding, collectFindings, errorFinding } from './findings.ts'
import type { Finding } from './findings.ts'
import { formatMember, voters } from '../admission/rules/quorum.ts'
import { hexId } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { compareVersions, requiresAllVoters, MIN_ETCD_VERSION, parseVersion } from '../etcd/version.ts'
import { formatSize } from '../lib/size.ts'

/** What a member says about itself; absent where it could not be asked. */
export interface MemberFacts {
  readonly name: string
  /** How far its clock is ahead of this host's. Milliseconds. */
  readonly clockSkewMs?: number | undefined
  readonly dbSizeBytes?: number | undefined
  /** `--quota-backend-bytes` */
  readonly quotaBytes?: number | undefined
  /**
   * Listed as a voter, but a learner by its own metric `etcd_server_is_learner`, which follows Raft.
   * The fault cannot be seen after a snapshot: the metric is 0 in any case then (3.4.23, 3.5.16).
   */
  readonly hasRoleMismatch?: boolean
}

export interface CertificateValidity {
  readonly name: string
  readonly notBeforeMs: number
  readonly notAfterMs: number
}

/** Bugs of etcd that concern membership. The version `to` has the fix. */
const FAULTS: ReadonlyArray<readonly [from: string, to: string, level: Finding['severity'], what: string]> = [
  ['3.4.0', '3.4.4', 'error', 'never lets the second member of a cluster vote (etcd #11633)'],
  ['3.4.0', '3.4.24', 'warning', 'promotes a learner that has not caught up'],
  ['3.5.0', '3.5.7', 'warning', 'promotes a learner that has not caught up'],
  [
    '3.5.1', '3.5.26', 'warning',
    'may not save promotions and removals (etcd #19557, #20793, #20995), ' +
    'which causes trouble after an upgrade to 3.6'
  ],
  [
    '3.6.0', '3.6.4', 'error',
    'may refuse to start with "too many learner members" after an upgrade from 3.5 (etcd #20387)'
  ]
]
/** Matters to certificates and tokens, not to etcd's heartbeats. */
const MAX_SKEW_MS = 2_000
/** Share of the quota from which a database counts as almost full. */
const FULL = 0.8
/**
 * A certificate that has less than both of these left should have been renewed.
 * Renewal is usual in the last third of its life.
 */
const SOON_MS = 30 * 24 * 3_600_000
const LATE_IN_LIFE = 0.25
const MOST_VOTERS = 7

export function diagnoseCluster (view: ClusterView, policy: Policy): Finding[] {
  const found = collectFindings(view, policy)
  const number = voters(view).length
  if (number === 1) {
    found.push(warningFinding('There is one voter: if it fails, the cluster is down.', 'Let two more join; then one may fail.'))
  }
  if (number % 2 === 0) {
    found.push(warningFinding(`${number} voters tolerate no more failures than ${number - 1}.`, 'Let one more join.'))
  }
  if (number > MOST_VOTERS) {
    found.push(warningFinding(
      `${number} voters make every write slow.`,
      `etcd's documentation advises against more than ${MOST_VOTERS}: remove some.`
    ))
  }
  found.push(...examineNames(view))
  const versions = [...new Set(view.members.flatMap(({ version }) => version ?? []))]
  const minorVersions = new Set(versions.map(version => version.split('.').slice(0, 2).join('.')))
  if (minorVersions.size > 1) {
    found.push(warningFinding(
      `The members run different versions of etcd: ${versions.join(', ')}.`,
      'Finish the upgrade.'
    ))
  }
  return [...found, ...versions.flatMap(version => diagnoseVersion(version, number))]
}

function examineNames ({ members }: ClusterView): Finding[] {
  // A member has no name until it starts.
  const names = new Set(members.map(({ name }) => name).filter(name => name !== ''))
  return [...names].flatMap(name => {
    const ids = members.filter(member => member.name === name).map(({ id }) => hexId(id))
    if (ids.length === 1) return []
    return warningFinding(
      `${ids.length} members are called ${name} (${ids.join(', ')}): etcd's \`--initial-cluster\` mixes them up.`,
      'Restart all but one with another `--name`. ' +
      'If `lockkeeper join` runs the member, let it leave (`lockkeeper leave`) and join under another name.'
    )
  })
}

export function diagnoseVersion (text: string, voters: number): Finding[] {
  const version = parseVersion(text)
  if (version === undefined) return []
  const isBefore = (other: string): boolean => compareVersions(version, parseVersion(other) ?? MIN_ETCD_VERSION) < 0
  if (compareVersions(version, MIN_ETCD_VERSION) < 0) {
    return [errorFinding(`etcd ${text} has no learners.`, 'Upgrade it to 3.5 or later.')]
  }
  const found: Finding[] = FAULTS.filter(([from, to]) => !isBefore(from) && isBefore(to))
    .map(([, to, level, what]) => ({ severity: level, message: `etcd ${text} ${what}.`, remediation: `Upgrade it to ${to} or later.` }))
  if (voters > 1 && requiresAllVoters(text)) {
    const fixedIn = isBefore('3.6.0') ? '3.5.30' : '3.6.11'
    found.push(warningFinding(
      `etcd ${text} lets nobody join while any voter is down.`,
      `${fixedIn} and later allow it, if enough other voters run.`
    ))
  }
  return found
}

export function diagnoseMembers (members: readonly MemberFacts[]): Finding[] {
  return members.flatMap(({ name, clockSkewMs: aheadMs = 0, dbSizeBytes: dbSize = 0, quotaBytes: quota, hasRoleMismatch: hasNoVote = false }) => {
    const found: Finding[] = []
    if (hasNoVote) {
      // Such a member can still be removed, but not promoted (seen on 3.5.30).
      found.push(errorFinding(
        `${name} is listed as a voter, but is a learner and has no vote. ` +
        'Before etcd 3.5.31 and 3.6.12, `etcdctl member update` does this to learners (etcd #21694).',
        'Run `lockkeeper member remove` with its ID, then let it join again.'
      ))
    }
    const skewMs = Math.abs(aheadMs)
    if (skewMs > MAX_SKEW_MS) {
      const direction = aheadMs > 0 ? 'ahead of' : 'behind'
      found.push(errorFinding(
        `The clock of ${name} is ${(skewMs / 1_000).toFixed(0)} s ${direction} this host's.`,
        'Let both follow a time server: certificates and tokens depend on the clock.'
      ))
    }
    if (quota !== undefined && dbSize >= quota * FULL) {
      found.push(errorFinding(
        `The database of ${name} uses ${formatSize(dbSize)} of its quota of ${formatSize(quota)}.`,
        'Compact and defragment it, or raise etcd\'s `--quota-backend-bytes`: ' +
        'when it is full, the cluster takes no writes.'
      ))
    }
    return found
  })
}

export function diagnoseCertificates (certificates: readonly CertificateValidity[], nowMs: number): Finding[] {
  return certificates.flatMap(({ name, notBeforeMs: startsAtMs, notAfterMs: expiresAtMs }) => {
    const leftMs = expiresAtMs - nowMs
    if (leftMs >= Math.min(SOON_MS, (expiresAtMs - startsAtMs) * LATE_IN_LIFE)) return []
    const date = new Date(expiresAtMs).toISOString().slice(0, 10)
    return errorFinding(
      `${name} ${leftMs < 0 ? 'has expired' : 'expires'} on ${date}.`,
      'Renew it where it was issued. Running processes pick up the new one by themselves.'
    )
  })
}

/** What Go's flag package reads as false. */
const FALSE = /^(0|f|F|false|FALSE|False)$/

/** @param flags of an etcd on this host, by its command line and environment */
export function diagnoseFlags (etcd: string, flags: ReadonlyMap<string, string>): Finding[] {
  const found: Finding[] = []
  if (FALSE.test(flags.get('strict-reconfig-check') ?? '')) {
    found.push(errorFinding(
      `${etcd} runs with --strict-reconfig-check=false: it accepts membership changes that cost the quorum.`,
      'Start it without that flag.'
    ))
  }
  const maxLearners = flags.get('max-learners') ?? flags.get('experimental-max-learners') ?? 1
  if (Number(maxLearners) > 1) {
    found.push(warningFinding(
      `${etcd} accepts several learners at once (--max-learners).`,
      'Set it to 1: this is the last protection against two joins at the same time.'
    ))
  }
  return found
}

/**
 * etcd 3.5.1 to 3.5.19 does not write promotions to its database, by which 3.6 goes when it starts (#19557).
 * Later versions write that of each member that starts from then on: the last member to be upgraded lacks
 * those that were upgraded before it.
 * @param learners hexadecimal IDs, from the database of an etcd on this host
 */
export function diagnoseDatabase (etcd: string, learners: readonly string[], view: ClusterView): Finding[] {
  const promoted = voters(view).filter(({ id }) => learners.includes(hexId(id)))
  // With a single one, 3.6 starts and corrects it.
  if (promoted.length < 2) return []
  return [errorFinding(
    `The database of ${etcd} lists ${promoted.map(formatMember).join(' and ')} as learners, though they are voters: ` +
    'after an upgrade to 3.6, it would not start.',
    'Before you upgrade to 3.6, upgrade all members to 3.5.26 or later, restart each of them once more, ' +
    'and run this command again on every host.'
  )]
}

/**
 * Go programs use the proxy of their environment for every host that NO_PROXY does not name.
 * @param environment of an etcd on this host
 */
export function diagnoseProxy (etcd: string, environment: ReadonlyMap<string, string>): Finding[] {
  const names = ['HTTPS_PROXY', 'https_proxy', 'HTTP_PROXY', 'http_proxy']
  const proxy = names.find(name => (environment.get(name) ?? '') !== '')
  const exceptions = environment.get('NO_PROXY') ?? environment.get('no_proxy') ?? ''
  if (proxy === undefined || exceptions.split(',').some(host => host.trim() === '*')) return []
  if (exceptions === '') {
    return [errorFinding(
      `${etcd} was started with ${proxy}, so its traffic to the other members goes through that proxy.`,
      'Restart it without that variable, or with NO_PROXY=*.'
    )]
  }
  return [warningFinding(
    `${etcd} was started with ${proxy}, so its traffic to members not in NO_PROXY goes through that proxy.`,
    'Restart it with NO_PROXY=*.'
  )]
}
