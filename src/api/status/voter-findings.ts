/** Findings about the quorum, and about members that are down, slow or cut off. */
import { explainForeignPeer, explainOtherService, foreignPeerRemediation } from '../../admission/rules/diagnosis.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import {
  areDisconnected, assessQuorum, CONNECT_GRACE_MS, formatMember, isInMaintenance, lacksQuorum, missingVoters, quorum,
  reportsNoLeader, voters
} from '../../admission/rules/quorum.ts'
import type { ClusterView, ObservedMember, PeerPortState } from '../../admission/rules/types.ts'
import { admissionBlocker } from '../../admission/rules/verdict.ts'
import { formatSeconds } from '../../lib/duration.ts'
import { hexId, isStarted } from '../../lib/etcd.ts'
import { formatCleanup, formatReplacementTime, reportCleanups, reportReplacements } from './countdowns.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'

export const SLOW_HINT = 'Check the CPU, memory and disk of the members\' hosts and of this one, and relieve them. ' +
  'See "The cluster is slow" in docs/runbooks.md.'
const NO_QUORUM_HINT = 'If a majority of voters is permanently lost, see "Quorum is lost" in docs/runbooks.md, or in ' +
  'docs/k0s-runbooks.md for k0s.'
const CUT_OFF_HINT = 'Several peer URLs are unreachable from this host, so check its routes and firewall.'
/** Debian and Ubuntu resolve a host's own name to 127.0.1.1, where its member does not listen. */
const LOOPBACK_HINT = 'This host resolves the name in that URL to loopback. Give the name its network address in ' +
  '/etc/hosts, and run `sync`. If cloud-init has `manage_etc_hosts` set, change its template too.'
const DNS_HINT = 'Check this host\'s name servers, or add the name to /etc/hosts.'
const PEER_URL_RUNBOOK = 'See "A peer URL is unreachable" in docs/runbooks.md.'
/** k0s's peer certificate lacks 127.0.0.1. */
const K0S_NAT_HINT = 'If only other hosts can reach that URL, as behind NAT, follow "A controller is behind NAT" in ' +
  'docs/k0s-runbooks.md.'

/** Each completes the sentence "its peer URL …". */
const PEER_URL_PROBLEMS: Readonly<Partial<Record<PeerPortState, string>>> = {
  'foreign': 'leads to another cluster',
  'other-service': 'leads to something other than etcd\'s peer port'
}

/** Returns the remediation for a voter that is down or unreachable, or undefined to use the one for hosts. */
export type AbsenceAdvisor = (view: ClusterView, voter: ObservedMember) => string | undefined

/** Reports a quorum that is lost or unconfirmed, and the voters that are missing or slow. */
export function diagnoseVoters (
  view: ClusterView, policy: Policy, nowMs: number, adviseOnAbsence: AbsenceAdvisor | undefined
): Finding[] {
  const missing = missingVoters(view).filter(voter => !isInMaintenance(view, voter))
  return [
    ...diagnoseQuorum(view),
    ...missing.map(voter => diagnoseMissingVoter(view, voter, policy, nowMs, adviseOnAbsence)),
    ...diagnoseSoleVoter(view),
    ...diagnoseLateResponses(view)
  ]
}

/** Reports a failed read that neither an alarm nor the missing voters explain. */
function diagnoseQuorum (view: ClusterView): Finding[] {
  if (view.alarms.length > 0) return []
  if (assessQuorum(view) === 'unknown') {
    const message = 'etcd did not confirm its quorum in time. It may be overloaded, or be cut off from its peers.'
    return [createFinding('QuorumUnknown', message, `Compare with \`lockkeeper status\` on another host. ${SLOW_HINT}`)]
  }
  if (!view.stale) return []
  const all = voters(view)
  const hasLeaderlessMajority = all.filter(reportsNoLeader).length >= quorum(all.length)
  const isExplained = missingVoters(view).length > 0 && !hasLeaderlessMajority
  if (isExplained) return []
  return [createFinding('NoQuorum', 'Enough voters for a quorum are responding, but they have not elected a leader.')]
}

/** Reports the members that responded only because a command waits longer than a server does. */
function diagnoseLateResponses ({ members }: ClusterView): Finding[] {
  const late = members.filter(({ health, ready, responseMs }) => health === 'slow' && ready && responseMs !== undefined)
  return late.map(member => createFinding(
    'MemberSlow',
    `${formatMember(member)} is running, but took ${formatSeconds(member.responseMs ?? 0)} to respond.`,
    `${SLOW_HINT} Joins may wait until then.`,
    'warning'
  ))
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
    return createFinding('MemberSlow', describeSlowVoter(view, voter) + cleanupSuffix, SLOW_HINT + impact)
  }
  if (voter.health === 'stalled') return diagnoseStall(voter)
  const quorumHint = lacksQuorum(view) ? ` ${NO_QUORUM_HINT}` : ''
  if (voter.lookupFailure === 'failed' || voter.lookupFailure === 'timeout') {
    const message = `${label} may be running: this host got no DNS answer in time for ${voter.peerUrls.join(', ')}.`
    return createFinding('MemberUnreachable', message + cleanupSuffix, DNS_HINT + impact + quorumHint)
  }
  if (servesClients(voter)) return diagnosePeerUrl(view, voter)
  // Use the ID, because the name is chosen by the joiner and is not safe to paste into a shell.
  const removeCommand = `\`lockkeeper member remove ${hexId(voter.id)}\``
  if (voter.peer === 'foreign') {
    const remediation = view.stale
      ? `Start the missing voters with their original data; none can rejoin without quorum.${quorumHint}`
      : `${foreignPeerRemediation(view, voter)}. To continue without that host, run ${removeCommand}.`
    const message = `${label} is unavailable: ${explainForeignPeer(voter)}.${cleanupSuffix}`
    return createFinding('ForeignMember', message, remediation)
  }
  const { code, message, remediation: fix } = diagnoseAbsence(view, voter)
  const advice = adviseOnAbsence?.(view, voter)
  if (view.stale) {
    return createFinding(code, message, advice ?? `${fix} It cannot be removed without quorum.${quorumHint}`)
  }
  const replacement = reportReplacements(view, nowMs).find(({ memberId }) => memberId === hexId(voter.id))
  if (replacement !== undefined) {
    return createFinding(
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
  return createFinding(code, message + cleanupSuffix, advice === undefined ? remediation : advice + impact)
}

/** Only the latest probe counts, because the member may have stopped since an earlier one. */
function servesClients ({ alive, status }: ObservedMember): boolean {
  return alive && status !== undefined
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
  return createFinding('PeerUrlUnreachable', message, adviseOnPeerUrl(view, voter))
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
  return createFinding('MemberStalled',
    `${formatMember(voter)} responds, but is behind the cluster and applies nothing. It does not count toward the ` +
    'failure tolerance.')
}

/** Says no more about a voter that does not respond than the probes show. */
function diagnoseAbsence (view: ClusterView, voter: ObservedMember): Finding {
  const label = formatMember(voter)
  const peerUrls = voter.peerUrls.join(', ')
  const fix = 'Start the member (see "Down, slow or unreachable" in docs/runbooks.md).'
  if (isStarted(voter) && voter.peer === 'uninitialized' && voter.isUnverified !== true) {
    const message = `${label} is down: the etcd at ${peerUrls} does not have its data.`
    return createFinding('MemberDown', message, 'Check its log.')
  }
  if (voter.health === 'down') {
    const message = `${label} is down: ${peerUrls} refuses connections.`
    return createFinding('MemberDown', message, voter.resolvesToLoopback === true ? `${fix} ${LOOPBACK_HINT}` : fix)
  }
  if (!isStarted(voter)) return createFinding('MemberDown', `${label} counts toward quorum but is not running.`, fix)
  if (voter.peer === 'other-service') {
    const message = `${label} may be running, but ${explainOtherService(voter)}.`
    return createFinding('MemberUnreachable', message, adviseOnPeerUrl(view, voter))
  }
  if (voter.isUnverified === true) {
    const message = `${label} cannot be verified, although something responds at ${peerUrls}.`
    return createFinding('MemberUnreachable', message, 'Check its certificate, and which host has that address.')
  }
  const message = `${label} is not responding within ${formatSeconds(view.probeTimeoutMs)} at ${peerUrls}. It may be ` +
    'down, or only be cut off from this host.'
  return createFinding('MemberUnreachable', message, 'Check its host, and the network to its peer URL.')
}

/**
 * Reports disconnected pairs of members. The cluster works as long as both can reach the leader, but it may be unable
 * to elect a new one.
 */
export function diagnosePeerConnections ({ members }: ClusterView): Finding[] {
  // Skip members that have just become ready, because they may still be connecting.
  const stable = members.filter(({ ready, health, readyForMs }) =>
    (ready || health === 'stalled') && readyForMs >= CONNECT_GRACE_MS)
  return stable.flatMap((member, index) => stable.slice(index + 1).flatMap(peer => {
    if (!areDisconnected(member, peer)) return []
    const peerUrls = [...member.peerUrls, ...peer.peerUrls].join(' and ')
    return createFinding(
      'PeersDisconnected',
      `${formatMember(member)} and ${formatMember(peer)} are running but are not connected to each other.`,
      `Look for the cause in their logs, such as a rejected certificate, or blocked traffic between ${peerUrls}. ` +
      'Until it is fixed, the cluster may not survive the loss of another member.'
    )
  }))
}
