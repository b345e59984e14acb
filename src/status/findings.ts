/** Derives findings from a cluster view for `status`, `doctor` and the status page. */
import {
  explainForeignPeer, explainOtherService, explainProlongedNoContact, foreignPeerRemediation, hasNoContact,
  noContactRemediation
} from '../admission/rules/diagnosis.ts'
import { FOREIGN_PEER_GRACE_MS } from '../admission/rules/plan.ts'
import type { Policy } from '../admission/rules/policy.ts'
import {
  areDisconnected, assessQuorum, CONNECT_GRACE_MS, displayName, explainPending, formatMember, lacksQuorum,
  missingVoters, pendingMembers, quorum, reportsNoLeader, voters
} from '../admission/rules/quorum.ts'
import { isEvictionRequested } from '../admission/rules/types.ts'
import type {
  Alarm, BlockedJoiner, ClusterView, ObservedMember, PeerPortState, Slowdown, Wait
} from '../admission/rules/types.ts'
import {
  admissionBlocker, checkEtcdVersion, checkExternalLearner, checkPeerUrlsPlain
} from '../admission/rules/verdict.ts'
import type { FindingCode } from '../api/finding-codes.ts'
import { formatDuration, formatExpiry, formatSeconds } from '../lib/duration.ts'
import { hexId, isStarted } from '../lib/etcd.ts'
import { unmapIPv4 } from '../lib/net.ts'
import { REASONS } from '../lib/reasons.ts'
import type { ReasonCode } from '../lib/reasons.ts'
import { parseTimestamp } from '../lib/timestamp.ts'
import { isRenewalOverdue } from '../pki/validity.ts'
import type { Validity } from '../pki/validity.ts'
import { formatCleanup, reportCleanups } from './cleanup.ts'
import { formatReplacementTime, reportReplacements, secondsLeft } from './replacements.ts'
import { describeRotation } from './rotation.ts'
import { describeSlowdown } from './slowdown-messages.ts'
import { listPublishedSlowdowns } from './slowdowns.ts'

/** A learner is reported once it has been pending for this long. */
const SLOW_JOIN_MS = 30_000
/** How long an eviction continues to be reported. */
const EVICTION_REPORT_MS = 3_600_000

const SLOW_HINT = 'Check the CPU, memory and disk of the members\' hosts and of this one, and relieve them. ' +
  'See "The cluster is slow" in docs/runbooks.md.'
const NO_QUORUM_HINT = 'If a majority of voters is permanently lost, see "Quorum is lost" in docs/runbooks.md, or in ' +
  'docs/k0s-runbooks.md for k0s.'
const CUT_OFF_HINT = 'Several peer URLs are unreachable from this host, so check its routes and firewall.'
const LOOPBACK_HINT = 'This host resolves the name in that URL to loopback. Give the name its network address in ' +
  '/etc/hosts, and run `sync`.'
const PEER_URL_RUNBOOK = 'See "A peer URL is unreachable" in docs/runbooks.md.'
/** k0s's peer certificate lacks 127.0.0.1. */
const K0S_NAT_HINT = 'If only other hosts can reach that URL, as behind NAT, follow "A controller is behind NAT" in ' +
  'docs/k0s-runbooks.md.'

/** The refusals that a host gets if its configuration was copied from a member. */
const IDENTITY_CONFLICTS: ReadonlySet<ReasonCode> = new Set(['PeerURLInUse', 'NameInUse', 'AlreadyMember'])
const IDENTITY_HINT = 'If the joiner\'s configuration was copied from another host, give it its own name and peer ' +
  'URL, and restart it.'
const K0S_IDENTITY_HINT = 'k0s takes them from the host name, and from spec.storage.etcd.peerAddress in its ' +
  'configuration, which it reads only when it starts.'

/** Each completes the sentence "its peer URL …". */
const PEER_URL_PROBLEMS: Readonly<Partial<Record<PeerPortState, string>>> = {
  'foreign': 'leads to another cluster',
  'other-service': 'leads to something other than etcd\'s peer port'
}

const ALARM_REMEDIATIONS: Readonly<Record<Alarm, string>> = {
  NOSPACE: 'The database is full, so etcd rejects writes. Run `lockkeeper defrag` to make room and clear the alarm.',
  CORRUPT: 'The data is inconsistent between members. Follow the etcd documentation on data corruption.'
}

export interface Finding {
  readonly code: FindingCode
  readonly severity: 'error' | 'warning'
  /** A description of the problem, in complete sentences. */
  readonly message: string
  /** Instructions for the operator, with commands in backticks. */
  readonly remediation: string
}

/** Returns the remediation for a voter that is down or unreachable, or undefined to use the one for hosts. */
export type AbsenceAdvisor = (view: ClusterView, voter: ObservedMember) => string | undefined

export interface FindingOptions {
  /** By default, those that the servers have published. */
  readonly slowdowns?: readonly Slowdown[]
  readonly adviseOnAbsence?: AbsenceAdvisor | undefined
}

/** Creates a finding for something that is broken or about to break. */
export function errorFinding (code: FindingCode, message: string, remediation: string): Finding {
  return { code, severity: 'error', message, remediation }
}

/** Creates a finding for a condition that is intentional or suboptimal, but is not a failure. */
export function warningFinding (code: FindingCode, message: string, remediation: string): Finding {
  return { code, severity: 'warning', message, remediation }
}

/** Converts a failure to read the cluster state into a finding. */
export function unavailableFinding ({ reason, detail }: Wait): Finding {
  const code = reason === 'EndpointsDisagree' ? reason : 'EtcdUnavailable'
  return errorFinding(code, `${detail}.`, REASONS[reason].remediation)
}

/** Findings that share their remediation, which then needs to be shown only once. */
export interface FindingGroup {
  readonly findings: readonly Finding[]
  readonly remediation: string
}

/** Groups findings by their remediation, in the order of each group's first finding. */
export function groupByRemediation (findings: readonly Finding[]): FindingGroup[] {
  return [...new Set(findings.map(({ remediation }) => remediation))].map(remediation =>
    ({ findings: findings.filter(finding => finding.remediation === remediation), remediation }))
}

/**
 * Returns the findings on cluster health and admission.
 * @param nowMs the wall-clock time, which is accurate enough because findings never affect admission
 */
export function collectFindings (
  view: ClusterView, policy: Policy, nowMs = Date.now(), options: FindingOptions = {}
): Finding[] {
  const { slowdowns = listPublishedSlowdowns(view), adviseOnAbsence } = options
  const blocker = admissionBlocker(view, policy)
  const missing = missingVoters(view)
  const findings = view.alarms.map(alarm =>
    errorFinding('AlarmActive', `etcd has an active ${alarm} alarm.`, ALARM_REMEDIATIONS[alarm]))
  findings.push(
    ...diagnoseEtcdVersion(view),
    ...diagnoseUnsafePeerUrl(view),
    ...diagnoseQuorum(view),
    ...missing.map(voter => diagnoseMissingVoter(view, voter, policy, nowMs, adviseOnAbsence)),
    ...diagnoseSoleVoter(view),
    ...diagnoseLateResponses(view),
    ...slowdowns.map(slowdown => diagnoseSlowdown(view, slowdown)),
    ...diagnosePeerConnections(view),
    ...diagnosePendingLearners(view, policy, nowMs),
    ...diagnoseExternalLearner(view),
    ...diagnoseBlockedJoiners(view),
    ...diagnoseRecentEvictions(view, nowMs),
    ...view.rotation.length > 0 ? [diagnoseRotation(view)] : diagnoseCaMismatch(view),
    ...diagnoseMemberCertificates(view, nowMs)
  )
  if (view.pause !== undefined) {
    const { user, reason } = view.pause
    const message = `Admission is paused by ${user}: ${reason}.`
    findings.push(warningFinding('AdmissionPaused', message, REASONS.Paused.remediation))
  }
  if (blocker?.reason === 'ClusterFull' || blocker?.reason === 'Defragmenting') {
    const message = `Admission is blocked: ${blocker.detail}.`
    findings.push(warningFinding('AdmissionBlocked', message, REASONS[blocker.reason].remediation))
  }
  return findings
}

/**
 * Reports a certificate that has expired or is overdue for renewal.
 * @param label names the certificate at the start of a sentence
 */
export function diagnoseCertificate (label: string, validity: Validity, nowMs: number, remediation: string): Finding[] {
  if (!isRenewalOverdue(validity, nowMs)) return []
  const expiry = formatExpiry(new Date(validity.notAfterMs).toISOString(), nowMs)
  const message = `${label} ${validity.notAfterMs < nowMs ? 'expired' : 'expires'} on ${expiry}.`
  return [errorFinding('CertificateExpiring', message, remediation)]
}

function diagnoseMemberCertificates ({ members }: ClusterView, nowMs: number): Finding[] {
  const remediation = 'If Lockkeeper issued it, run `lockkeeper member sync` on that host to renew it or to see why ' +
    'renewal fails. Otherwise renew it with its issuer. etcd needs no restart.'
  return members.flatMap(member => member.certificate === undefined
    ? []
    : diagnoseCertificate(`The peer certificate of ${formatMember(member)}`, member.certificate, nowMs, remediation))
}

/** Reports an etcd that is not known to support learners. */
export function diagnoseEtcdVersion (view: ClusterView): Finding[] {
  const blocker = checkEtcdVersion(view)
  if (blocker === undefined) return []
  return [errorFinding('EtcdVersionUnsupported', `${blocker.detail}.`, REASONS.EtcdVersionUnsupported.remediation)]
}

function diagnoseUnsafePeerUrl (view: ClusterView): Finding[] {
  const blocker = checkPeerUrlsPlain(view)
  if (blocker === undefined) return []
  return [errorFinding('UnsafePeerURL', `No host can join: ${blocker.detail}.`, REASONS.UnsafePeerURL.remediation)]
}

/** Reports a failed read that neither an alarm nor the missing voters explain. */
function diagnoseQuorum (view: ClusterView): Finding[] {
  if (view.alarms.length > 0) return []
  if (assessQuorum(view) === 'unknown') {
    const message = 'etcd did not confirm its quorum in time. It may be overloaded, or be cut off from its peers.'
    return [errorFinding('QuorumUnknown', message, `Compare with \`lockkeeper status\` on another host. ${SLOW_HINT}`)]
  }
  if (!view.stale) return []
  const all = voters(view)
  const hasLeaderlessMajority = all.filter(reportsNoLeader).length >= quorum(all.length)
  const isExplained = missingVoters(view).length > 0 && !hasLeaderlessMajority
  if (isExplained) return []
  return [errorFinding('NoQuorum', 'Enough voters for a quorum are responding, but they have not elected a leader.',
    'Check that they can reach each other\'s peer URLs, and that their hosts are not overloaded. They then elect a ' +
    'leader by themselves, and need no restore.')]
}

/** Reports the members that responded only because a command waits longer than a server does. */
function diagnoseLateResponses ({ members }: ClusterView): Finding[] {
  const late = members.filter(({ health, ready, responseMs }) => health === 'slow' && ready && responseMs !== undefined)
  return late.map(member => warningFinding(
    'MemberSlow',
    `${formatMember(member)} is running, but took ${formatSeconds(member.responseMs ?? 0)} to respond.`,
    `${SLOW_HINT} Joins may wait until then.`
  ))
}

/** Reports the cause of a slow cluster. It is a warning, because the cluster still serves. */
export function diagnoseSlowdown (view: ClusterView, slowdown: Slowdown): Finding {
  const { code, measurement, guidance, remediation } = describeSlowdown(view, slowdown)
  return warningFinding(code, `${measurement.charAt(0).toUpperCase()}${measurement.slice(1)}. ${guidance}`, remediation)
}

function diagnoseMissingVoter (
  view: ClusterView, voter: ObservedMember, policy: Policy, nowMs: number, adviseOnAbsence: AbsenceAdvisor | undefined
): Finding {
  const label = formatMember(voter)
  const cleanup = reportCleanups(view, policy, nowMs).find(({ memberId }) => memberId === hexId(voter.id))
  const cleanupSuffix = cleanup === undefined ? '' : ` ${formatCleanup(cleanup)}`
  const blocksAdmission = admissionBlocker(view, policy)?.reason === 'MemberDown'
  const impact = blocksAdmission ? ' Admission is blocked until then.' : ''
  if (voter.health === 'slow') {
    return errorFinding('MemberSlow', describeSlowVoter(view, voter) + cleanupSuffix, SLOW_HINT + impact)
  }
  if (voter.health === 'stalled') return diagnoseStall(voter)
  if (servesClients(voter)) return diagnosePeerUrl(view, voter)
  // Use the ID, because the name is chosen by the joiner and is not safe to paste into a shell.
  const removeCommand = `\`lockkeeper member remove ${hexId(voter.id)}\``
  const quorumHint = lacksQuorum(view) ? ` ${NO_QUORUM_HINT}` : ''
  if (voter.peer === 'foreign') {
    const remediation = view.stale
      ? `Start the missing voters with their original data; none can rejoin without quorum.${quorumHint}`
      : `${foreignPeerRemediation(view, voter)}. To continue without that host, run ${removeCommand}.`
    const message = `${label} is unavailable: ${explainForeignPeer(voter)}.${cleanupSuffix}`
    return errorFinding('ForeignMember', message, remediation)
  }
  const { code, message, fix } = describeAbsence(view, voter)
  const advice = adviseOnAbsence?.(view, voter)
  if (view.stale) {
    return errorFinding(code, message, advice ?? `${fix} It cannot be removed without quorum.${quorumHint}`)
  }
  const replacement = reportReplacements(view, nowMs).find(({ memberId }) => memberId === hexId(voter.id))
  if (replacement !== undefined) {
    return errorFinding(
      code,
      `${message} A joiner is waiting, and can replace it ${formatReplacementTime(replacement)}.`,
      replacement.verified
        ? 'No action is needed. The joiner\'s identity is verified.'
        : `The joiner's identity is not verified. If the host was reinstalled, run ${removeCommand} to skip the ` +
          'wait. Otherwise start the member, or run `lockkeeper pause`.'
    )
  }
  const remediation = cleanup?.blocker === null
    ? 'If the member is permanently lost, add a replacement. ' +
    `To keep it, start it or run \`lockkeeper pause\`. To remove it now, run ${removeCommand}.`
    : `${fix} If it is permanently lost, run ${removeCommand} and add a replacement.${impact}`
  return errorFinding(code, message + cleanupSuffix, advice === undefined ? remediation : advice + impact)
}

function servesClients ({ alive, status, peerUnreachableForMs }: ObservedMember): boolean {
  return alive && (status !== undefined || peerUnreachableForMs > 0)
}

/**
 * Reports the only voter if its own host cannot reach its peer URL, as after a restore at another address. It still
 * counts as ready, because it needs no peer. Among several voters, the others' peer ports reveal such a URL.
 */
function diagnoseSoleVoter (view: ClusterView): Finding[] {
  const [voter, ...others] = voters(view)
  if (others.length > 0 || voter?.isUnreachableLocally !== true) return []
  // A voter that is not ready has a finding already.
  if (!voter.ready) return []
  return [diagnosePeerUrl(view, voter)]
}

/** Reports a running voter's peer URL. etcd keeps that URL when the flags change, as in a migration to TLS. */
export function diagnosePeerUrl (view: ClusterView, voter: ObservedMember): Finding {
  const problem = PEER_URL_PROBLEMS[voter.peer] ?? 'is unreachable'
  const urls = voter.peerUrls.join(', ')
  const message = `${formatMember(voter)} responds to clients, but its peer URL ${urls} ${problem}.`
  return errorFinding('PeerUrlUnreachable', message, adviseOnPeerUrl(view, voter))
}

/** Returns the remedy for the likeliest cause. */
function adviseOnPeerUrl (view: ClusterView, voter: ObservedMember): string {
  const blocked = missingVoters(view).filter(member => servesClients(member) && member.peer === 'unreachable')
  if (voter.resolvesToLoopback === true) return `${LOOPBACK_HINT} ${PEER_URL_RUNBOOK}`
  if (blocked.length >= 2 && blocked.includes(voter)) return `${CUT_OFF_HINT} ${PEER_URL_RUNBOOK}`
  if (view.isK0s && voter.isUnreachableLocally === true) return K0S_NAT_HINT
  const condition = voter.isUnreachableLocally === true
    ? 'That URL may be meant only for other containers, or for hosts beyond a NAT. If it is wrong'
    : 'If that URL differs from the member\'s `--listen-peer-urls`'
  return `${condition}, run \`etcdctl member update ${hexId(voter.id)} --peer-urls=URL\`. ${PEER_URL_RUNBOOK}`
}

function describeSlowVoter ({ probeTimeoutMs }: ClusterView, voter: ObservedMember): string {
  const label = formatMember(voter)
  const timeout = formatSeconds(probeTimeoutMs)
  const hasProbeExpired = !voter.alive && voter.responseMs !== undefined
  if (hasProbeExpired) return `${label} responded, but the probes exceeded ${timeout}. This host may be overloaded.`
  return `${label} accepts connections, but did not respond within ${timeout}. It is overloaded or frozen.`
}

function diagnoseStall (voter: ObservedMember): Finding {
  return errorFinding(
    'MemberStalled',
    `${formatMember(voter)} responds, but is behind the cluster and applies nothing. It does not count toward the ` +
    'failure tolerance.',
    'Do not stop another member. Check its disk, its connection to the leader, and its log. See "Down, slow or ' +
    'unreachable" in docs/runbooks.md.'
  )
}

/** Says no more about a voter that does not respond than the probes show. */
function describeAbsence (
  view: ClusterView, voter: ObservedMember
): Pick<Finding, 'code' | 'message'> & { readonly fix: string } {
  const label = formatMember(voter)
  const peerUrls = voter.peerUrls.join(', ')
  const fix = 'Start the member (see "Down, slow or unreachable" in docs/runbooks.md).'
  if (isStarted(voter) && voter.peer === 'uninitialized' && voter.isUnverified !== true) {
    const message = `${label} is down: the etcd at ${peerUrls} does not have its data.`
    return { code: 'MemberDown', message, fix: 'Check its log.' }
  }
  if (voter.health === 'down') {
    const message = `${label} is down: ${peerUrls} refuses connections.`
    return { code: 'MemberDown', message, fix: voter.resolvesToLoopback === true ? `${fix} ${LOOPBACK_HINT}` : fix }
  }
  if (!isStarted(voter)) {
    return { code: 'MemberDown', message: `${label} counts toward quorum but is not running.`, fix }
  }
  if (voter.peer === 'other-service') {
    const message = `${label} may be running, but ${explainOtherService(voter)}.`
    return { code: 'MemberUnreachable', message, fix: adviseOnPeerUrl(view, voter) }
  }
  if (voter.isUnverified === true) {
    const message = `${label} cannot be verified, although something responds at ${peerUrls}.`
    return { code: 'MemberUnreachable', message, fix: 'Check its certificate, and which host has that address.' }
  }
  return {
    code: 'MemberUnreachable',
    message: `${label} is not responding within ${formatSeconds(view.probeTimeoutMs)} at ${peerUrls}. It may be ` +
      'down, or only be cut off from this host.',
    fix: 'Check its host, and the network to its peer URL.'
  }
}

/**
 * Reports disconnected pairs of members. The cluster works as long as both can reach the leader, but it may be unable
 * to elect a new one.
 */
function diagnosePeerConnections ({ members }: ClusterView): Finding[] {
  // Skip members that have just become ready, because they may still be connecting.
  const stable = members.filter(({ ready, health, readyForMs }) =>
    (ready || health === 'stalled') && readyForMs >= CONNECT_GRACE_MS)
  return stable.flatMap((member, index) => stable.slice(index + 1).flatMap(peer => {
    if (!areDisconnected(member, peer)) return []
    const peerUrls = [...member.peerUrls, ...peer.peerUrls].join(' and ')
    return errorFinding(
      'PeersDisconnected',
      `${formatMember(member)} and ${formatMember(peer)} are running but are not connected to each other.`,
      `Look for the cause in their logs, such as a rejected certificate, or blocked traffic between ${peerUrls}. ` +
      'Until it is fixed, the cluster may not survive the loss of another member.'
    )
  }))
}

/** Reports learners that are failing or are taking unusually long, because they block all other joins. */
function diagnosePendingLearners (view: ClusterView, policy: Policy, nowMs: number): Finding[] {
  return pendingMembers(view).filter(({ isLearner }) => isLearner).flatMap(learner => {
    // A command has only just started observing the learner, so it cannot tell how long there has been no contact.
    const cause = hasNoContact(learner) ? explainProlongedNoContact(learner) : explainPending(view, learner)
    if (cause === undefined || !needsAttention(view, learner, nowMs)) return []
    const message = `${displayName(view, learner)} was admitted but is not a voter yet: ${cause}.`
    if (view.lock === undefined && view.replicas.length === 0) {
      return errorFinding('LearnerStuck', message,
        'The join needs a server, but none is running. Start one; `lockkeeper doctor` on its node says how.')
    }
    return pendingLearnerFinding(view, learner, message, describeEviction(view, learner, policy, nowMs))
  })
}

function diagnoseExternalLearner (view: ClusterView): Finding[] {
  // A stale view may lack the join records.
  const blocker = view.stale ? undefined : checkExternalLearner(view)
  if (blocker === undefined) return []
  return [warningFinding('ExternalLearner', `${blocker.detail}.`, REASONS.ExternalLearner.remediation)]
}

/** Reports that no server is registered. Only a command can observe that. */
export function diagnoseMissingServer (view: ClusterView): Finding[] {
  // A server cannot register during an alarm, and a stale view has no registrations.
  if (view.replicas.length > 0 || view.stale || view.alarms.length > 0) return []
  return [warningFinding(
    'NoServer',
    'No server is connected to the cluster. No host can join, and a member without the CA key cannot renew its ' +
    'certificates.',
    'Run `lockkeeper doctor` on a host that should run a server. If there is none, run `lockkeeper install server`.'
  )]
}

function needsAttention (view: ClusterView, learner: ObservedMember, nowMs: number): boolean {
  const addedAt = view.records.get(learner.id)?.addedAt ?? view.lock?.value.since ?? ''
  const isSlow = learner.unreachableForMs >= SLOW_JOIN_MS || nowMs - Date.parse(addedAt) >= SLOW_JOIN_MS
  // Until the member has started, a proxy in front of it responds with an error.
  const hasWrongPeerUrl = learner.peer === 'foreign' || (learner.peer === 'other-service' && isStarted(learner))
  return isSlow || hasWrongPeerUrl || learner.peerUnreachableForMs > 0 || learner.tlsError !== undefined
}

/** States when a failing learner is evicted, and how to remove it sooner if it is not running. */
function describeEviction (view: ClusterView, learner: ObservedMember, policy: Policy, nowMs: number): string {
  if (view.stale) return 'It can be neither promoted nor evicted until etcd confirms its quorum.'
  const deadline = `The learner blocks other joins, and ${formatEvictionTime(view, learner, policy, nowMs)}.`
  // A request does not evict a learner that runs, and one that is silent may only be slow.
  const isGone = learner.health === 'down' || hasNoContact(learner)
  if (!isGone) return deadline
  return `${deadline} To unblock the queue now, run \`lockkeeper member remove ${hexId(learner.id)}\`.`
}

/**
 * Only the server that holds the join lock knows the deadline. For a learner that never started, the time of its
 * admission gives a lower bound.
 */
function formatEvictionTime (view: ClusterView, learner: ObservedMember, policy: Policy, nowMs: number): string {
  const isForeign = learner.peer === 'foreign'
  const timeoutMs = isForeign ? FOREIGN_PEER_GRACE_MS : policy.startTimeoutMs
  const addedAt = view.records.get(learner.id)?.addedAt ?? ''
  if (isForeign || isStarted(learner) || learner.alive || parseTimestamp(addedAt) === undefined) {
    return `will be evicted if the problem persists for ${formatDuration(timeoutMs)}`
  }
  const seconds = secondsLeft({ remainingMs: timeoutMs, recordedAt: addedAt }, nowMs)
  if (seconds > 0) return `will be evicted in ${formatDuration(seconds * 1_000)} at the earliest`
  return `is due for eviction. A server's restart or a loss of quorum delays that by up to ${formatDuration(timeoutMs)}`
}

function pendingLearnerFinding (view: ClusterView, learner: ObservedMember, message: string, impact: string): Finding {
  const stuck = (remediation: string): Finding => errorFinding('LearnerStuck', message, remediation)
  // In these two cases the message already identifies what to fix.
  if (learner.peer === 'foreign' || learner.tlsError !== undefined) return stuck(impact)
  if (learner.peer === 'other-service') {
    return stuck(`Check the learner's log and its \`--listen-peer-urls\`. If its peer URL is wrong, stop it, run ` +
      `\`lockkeeper member remove ${hexId(learner.id)}\`, and join it again without its data. ${impact}`)
  }
  if (learner.health === 'slow') return stuck(`${SLOW_HINT} ${impact}`)
  if (learner.peerUnreachableForMs > 0) {
    const fix = 'If the learner listens at that URL, check the routes and firewalls. Otherwise rejoin it with the ' +
      'correct `--peer-url`.'
    return stuck(`${fix} ${impact}`)
  }
  if (hasNoContact(learner)) return stuck(`${impact} ${noContactRemediation(view, learner)}.`)
  if (!learner.alive) {
    const fix = `Check the learner's log, and verify that the other members can reach ${learner.peerUrls.join(', ')}.`
    return stuck(`${fix} ${impact}`)
  }
  return warningFinding('LearnerSlow', message,
    'Other joins wait until it is promoted, which takes longer with a large database.')
}

/** Reports the joiners that were refused or are unreachable. They are warnings, because they block no other joiner. */
function diagnoseBlockedJoiners (view: ClusterView): Finding[] {
  // A stale view keeps the reports of the last read, however long ago they expired.
  if (view.stale) return []
  const memberNames = new Set(view.members.map(member => displayName(view, member)))
  return view.blockedJoiners.flatMap(joiner => {
    if (joiner.reason !== 'JoinerUnreachable') return refusalFinding(view, joiner)
    if (memberNames.has(joiner.node)) return []
    const message = `${joiner.node} is trying to join but cannot be reached at ${joiner.peerAddress}.`
    return warningFinding('JoinerUnreachable', message, REASONS.JoinerUnreachable.remediation)
  })
}

function refusalFinding ({ isK0s }: ClusterView, joiner: BlockedJoiner): Finding {
  const { node, peerAddress, remoteAddress, reason, detail } = joiner
  const source = remoteAddress === undefined ? '' : ` The request came from ${unmapIPv4(remoteAddress)}.`
  // The joiner chooses both, and neither has to be valid.
  const identity = `the name ${JSON.stringify(node)} and the peer URL ${JSON.stringify(peerAddress)}`
  const message = `A joiner with ${identity} was refused (${reason}): ${detail}.${source}`
  const identityHint = isK0s ? `${IDENTITY_HINT} ${K0S_IDENTITY_HINT}` : IDENTITY_HINT
  const hint = IDENTITY_CONFLICTS.has(reason) ? identityHint : REASONS[reason].remediation
  return warningFinding('JoinerRefused', message, `${hint} The server's log has the full error.`)
}

/** Reports nodes that were recently evicted and have not rejoined. */
function diagnoseRecentEvictions (view: ClusterView, nowMs: number): Finding[] {
  const memberNames = new Set(view.members.map(member => displayName(view, member)))
  // Records are ordered oldest first, so the map keeps the latest record of each node.
  const latestByNode = new Map([...view.records.values()].map(record => [record.node, record]))
  return [...latestByNode.values()].flatMap(record => {
    const { node, evictingAt, evictedAt, message } = record
    const isRecent = evictedAt !== undefined && nowMs - Date.parse(evictedAt) < EVICTION_REPORT_MS
    if (!isRecent || evictingAt === undefined || isEvictionRequested(record) || memberNames.has(node)) return []
    return errorFinding(
      'JoinerEvicted',
      `${node} was admitted and then evicted: ${message ?? 'it never became a voter'}.`,
      'Fix the cause, then rejoin the node.'
    )
  })
}

function diagnoseRotation (view: ClusterView): Finding {
  const { message, remediation } = describeRotation(view)
  return warningFinding('CaRotating', message, remediation)
}

function diagnoseCaMismatch ({ replicas }: ClusterView): Finding[] {
  const fingerprintByAddress = new Map(replicas.map(({ address, caFingerprint }) => [address, caFingerprint]))
  if (replicas.every(({ address, caFingerprint }) => caFingerprint === fingerprintByAddress.get(address))) return []
  return [errorFinding(
    'CaMismatch',
    'Server replicas behind the same address use different CAs, so joiners trust only some of them.',
    'Use the same `--pki-dir` contents on every replica.'
  )]
}
