/** Findings about the cluster and etcd's processes. No I/O happens here; cluster-survey.ts collects the inputs. */
import type { Policy } from '../../admission/rules/policy.ts'
import { voters } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import { collectFindings } from '../../api/status/cluster-findings.ts'
import type { FindingOptions } from '../../api/status/cluster-findings.ts'
import type { Severity } from '../../api/status/finding-table.ts'
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { NO_NETWORK } from '../../cluster/bootstrap/staging.ts'
import { isTrue } from '../../etcd/flags.ts'
import { parseVersion, requiresAllVoters, supportsLearners } from '../../etcd/version.ts'
import { hexId } from '../../lib/etcd.ts'

/** Data collected from one member. A field is absent if it could not be read. */
export interface MemberFacts {
  readonly name: string
  /** The member's clock minus this host's clock. */
  readonly clockSkewMs?: number | undefined
  /**
   * True if the member is listed as a voter, but `etcd_server_is_learner` shows that Raft treats it as a learner.
   * Undetectable after a snapshot, when that metric is always 0 (etcd 3.4.23, 3.5.16).
   */
  readonly hasRoleMismatch?: boolean
  /** True from `etcdctl downgrade enable` until all members run the older version. */
  readonly isDowngrading?: boolean
  /** The host of a voter's peer URL, if this host cannot resolve it. */
  readonly unresolvedHost?: string | undefined
}

/** Known etcd bugs that affect membership changes. */
const KNOWN_BUGS: ReadonlyArray<readonly [since: string, fixedIn: string, Severity, symptom: string]> = [
  ['3.4.0', '3.4.4', 'error', 'never allows the second member of a cluster to vote (etcd #11633)'],
  ['3.4.0', '3.4.24', 'warning', 'promotes a learner that has not caught up'],
  ['3.5.0', '3.5.7', 'warning', 'promotes a learner that has not caught up'],
  [
    '3.5.1', '3.5.26', 'warning',
    'may fail to persist promotions and removals (etcd #19557, #20793, #20995), ' +
    'which causes problems after an upgrade to 3.6'
  ],
  [
    '3.6.0', '3.6.4', 'error',
    'may refuse to start with "too many learner members" after an upgrade from 3.5 (etcd #20387)'
  ]
]
/** Clock skew affects certificate and token validity. It does not affect etcd heartbeats. */
const MAX_CLOCK_SKEW_MS = 2_000
const MAX_RECOMMENDED_VOTERS = 7

/** Returns the findings from {@link collectFindings}, plus those on cluster size, member names and etcd versions. */
export function diagnoseCluster (view: ClusterView, policy: Policy, options: FindingOptions = {}): Finding[] {
  const findings = collectFindings(view, policy, Date.now(), options)
  const voterCount = voters(view).length
  if (voterCount === 1) {
    findings.push(createFinding('SingleVoter', 'The cluster has only one voter, so its failure tolerance is 0.'))
  }
  if (voterCount % 2 === 0) {
    findings.push(createFinding('EvenVoterCount',
      `The cluster has ${voterCount} voters. An even number adds no failure tolerance.`))
  }
  if (voterCount > MAX_RECOMMENDED_VOTERS) {
    findings.push(createFinding(
      'TooManyVoters',
      `Running ${voterCount} voters slows down every write.`,
      `Remove some members. etcd recommends at most ${MAX_RECOMMENDED_VOTERS}.`
    ))
  }
  findings.push(...diagnoseDuplicateNames(view))
  const versions = [...new Set(view.members.flatMap(({ version }) => version ?? []))]
  const minorVersions = new Set(versions.map(version => version.split('.').slice(0, 2).join('.')))
  if (minorVersions.size > 1) {
    findings.push(createFinding('MixedEtcdVersions',
      `The members run different versions of etcd: ${versions.join(', ')}.`))
  }
  return [...findings, ...versions.flatMap(version => diagnoseVersion(version, voterCount))]
}

function diagnoseDuplicateNames ({ members }: ClusterView): Finding[] {
  // A member has no name until it starts.
  const names = new Set(members.map(({ name }) => name).filter(name => name !== ''))
  return [...names].flatMap(name => {
    const ids = members.filter(member => member.name === name).map(({ id }) => hexId(id))
    if (ids.length === 1) return []
    return createFinding('DuplicateMemberName',
      `${ids.length} members are named ${name} (${ids.join(', ')}), but \`--initial-cluster\` requires unique names.`)
  })
}

/** Reports the known bugs and limitations of an etcd version. An unparsable version yields no findings. */
export function diagnoseVersion (text: string, voterCount: number): Finding[] {
  const version = parseVersion(text)
  // `collectFindings` reports a version without learners.
  if (version === undefined || supportsLearners(text) === false) return []
  const isBefore = (other: string): boolean => version.compare(other) < 0
  const findings = KNOWN_BUGS
    .filter(([since, fixedIn]) => !isBefore(since) && isBefore(fixedIn))
    .map(([, fixedIn, severity, symptom]) =>
      createFinding('EtcdVersionDefect', `etcd ${text} ${symptom}.`, `Upgrade to ${fixedIn} or later.`, severity))
  if (voterCount > 1 && requiresAllVoters(text)) {
    const fixedIn = isBefore('3.6.0') ? '3.5.30' : '3.6.11'
    findings.push(createFinding(
      'EtcdVersionDefect',
      `etcd ${text} rejects new members while any voter is down.`,
      `Upgrade to ${fixedIn} or later, which accepts new members as long as enough voters are running.`
    ))
  }
  return findings
}

/** Reports role mismatches and clock skew. */
export function diagnoseMembers (members: readonly MemberFacts[]): Finding[] {
  return members.flatMap(({ name, clockSkewMs = 0, hasRoleMismatch = false }) => {
    const findings: Finding[] = []
    if (hasRoleMismatch) {
      // Such a member can still be removed, but not promoted (seen on 3.5.30).
      findings.push(createFinding('RoleMismatch',
        `${name} is listed as a voter, but is still a learner and cannot vote. ` +
        'Before etcd 3.5.31 and 3.6.12, running `etcdctl member update` on a learner causes this (etcd #21694).'))
    }
    const skewMs = Math.abs(clockSkewMs)
    if (skewMs > MAX_CLOCK_SKEW_MS) {
      const direction = clockSkewMs > 0 ? 'ahead of' : 'behind'
      findings.push(createFinding('ClockSkew',
        `The clock on ${name} is ${(skewMs / 1_000).toFixed(0)} s ${direction} this host's clock.`))
    }
    return findings
  })
}

/** Reports the voters whose peer host does not resolve. A joiner may have another resolver, so this is a warning. */
export function diagnosePeerHosts (members: readonly MemberFacts[]): Finding[] {
  return members.flatMap(({ name, unresolvedHost }) => unresolvedHost === undefined
    ? []
    : createFinding('PeerHostUnresolvable',
        `This host cannot resolve ${unresolvedHost}, the host in the peer URL of ${name}. A joiner must resolve it.`))
}

/** Reports a downgrade, during which a new member of either version exits with "incompatible" (etcd 3.6.17). */
export function diagnoseDowngrade (members: readonly MemberFacts[]): Finding[] {
  if (!members.some(({ isDowngrading }) => isDowngrading === true)) return []
  return [createFinding('DowngradeInProgress', 'A downgrade of etcd is in progress, so no new member can start.')]
}

/**
 * Reports flags of a local etcd process that disable membership safety checks.
 * @param processLabel identifies the process in messages
 * @param flags the effective flags, from the command line and the environment
 */
export function diagnoseFlags (processLabel: string, flags: ReadonlyMap<string, string>): Finding[] {
  const findings: Finding[] = []
  if (!isTrue(flags.get('strict-reconfig-check') ?? 'true')) {
    findings.push(createFinding(
      'UnsafeEtcdFlag',
      `${processLabel} runs with --strict-reconfig-check=false, so it accepts membership changes that break quorum.`,
      'Restart it without that flag.'
    ))
  }
  const maxLearners = flags.get('max-learners') ?? flags.get('experimental-max-learners') ?? 1
  if (Number(maxLearners) > 1) {
    findings.push(createFinding(
      'UnsafeEtcdFlag',
      `${processLabel} allows more than one learner (--max-learners).`,
      'Set the limit to 1. It is the last safeguard against concurrent joins.',
      'warning'
    ))
  }
  return findings
}

/** Reports proxy variables in a local etcd process. Go uses the proxy for every host not listed in NO_PROXY. */
export function diagnoseProxy (processLabel: string, environment: ReadonlyMap<string, string>): Finding[] {
  // A bootstrap or a restore cuts off its temporary etcd on purpose.
  if (environment.get('HTTPS_PROXY') === NO_NETWORK.HTTPS_PROXY) return []
  const names = ['HTTPS_PROXY', 'https_proxy', 'HTTP_PROXY', 'http_proxy']
  const proxy = names.find(name => (environment.get(name) ?? '') !== '')
  const noProxy = environment.get('NO_PROXY') ?? environment.get('no_proxy') ?? ''
  if (proxy === undefined || noProxy.split(',').some(host => host.trim() === '*')) return []
  if (noProxy === '') {
    return [createFinding(
      'ProxyConfigured',
      `${processLabel} was started with ${proxy}, so its traffic to the other members goes through that proxy.`,
      'Restart it without that variable, or with NO_PROXY=*.'
    )]
  }
  return [createFinding(
    'ProxyConfigured',
    `${processLabel} was started with ${proxy}, so its traffic to members not in NO_PROXY goes through that proxy.`,
    'Restart it with NO_PROXY=*.',
    'warning'
  )]
}
