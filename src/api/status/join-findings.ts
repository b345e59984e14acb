/** Findings about joins that are slow, stuck, refused or evicted. */
import { explainProlongedNoContact, hasNoContact, noContactRemediation } from '../../admission/rules/diagnosis.ts'
import { FOREIGN_PEER_GRACE_MS } from '../../admission/rules/plan.ts'
import type { Policy } from '../../admission/rules/policy.ts'
import { displayName, explainPending, pendingMembers } from '../../admission/rules/quorum.ts'
import { isEvictionRequested } from '../../admission/rules/types.ts'
import type { BlockedJoiner, ClusterView, ObservedMember } from '../../admission/rules/types.ts'
import { checkExternalLearner } from '../../admission/rules/verdict.ts'
import { formatDuration } from '../../lib/duration.ts'
import { hexId, isStarted } from '../../lib/etcd.ts'
import { unmapIPv4 } from '../../lib/net.ts'
import { REASONS } from '../../lib/reasons.ts'
import type { ReasonCode } from '../../lib/reasons.ts'
import { parseTimestamp } from '../../lib/timestamp.ts'
import { secondsLeft } from './countdowns.ts'
import { createFinding } from './findings.ts'
import type { Finding } from './findings.ts'
import { SLOW_HINT } from './voter-findings.ts'

/** A learner is reported once it has been pending for this long. */
const SLOW_JOIN_MS = 30_000
/** How long an eviction continues to be reported. */
const EVICTION_REPORT_MS = 3_600_000

/** The refusals that a host gets if its configuration was copied from a member. */
const IDENTITY_CONFLICTS: ReadonlySet<ReasonCode> = new Set(['PeerURLInUse', 'NameInUse', 'AlreadyMember'])
const IDENTITY_HINT = 'If the joiner\'s configuration was copied from another host, give it its own name and peer ' +
  'URL, and restart it.'
const K0S_IDENTITY_HINT = 'k0s takes them from the host name, and from spec.storage.etcd.peerAddress in its ' +
  'configuration, which it reads only when it starts.'

/** Reports the learners and the joiners that need an operator's attention. */
export function diagnoseJoins (view: ClusterView, policy: Policy, nowMs: number): Finding[] {
  return [
    ...diagnosePendingLearners(view, policy, nowMs),
    ...diagnoseExternalLearner(view),
    ...diagnoseBlockedJoiners(view),
    ...diagnoseRecentEvictions(view, nowMs)
  ]
}

/** Reports learners that are failing or are taking unusually long, because they block all other joins. */
function diagnosePendingLearners (view: ClusterView, policy: Policy, nowMs: number): Finding[] {
  return pendingMembers(view).filter(({ isLearner }) => isLearner).flatMap(learner => {
    // A command has only just started observing the learner, so it cannot tell how long there has been no contact.
    const cause = hasNoContact(learner) ? explainProlongedNoContact(learner) : explainPending(view, learner)
    if (cause === undefined || !needsAttention(view, learner, nowMs)) return []
    const message = `${displayName(view, learner)} was admitted but is not a voter yet: ${cause}.`
    if (view.lock === undefined && view.replicas.length === 0) {
      return createFinding('LearnerStuck', message,
        'The join needs a server, but none is running. Start one; `lockkeeper doctor` on its node says how.')
    }
    return pendingLearnerFinding(view, learner, message, describeEviction(view, learner, policy, nowMs))
  })
}

function diagnoseExternalLearner (view: ClusterView): Finding[] {
  // A stale view may lack the join records.
  const blocker = view.stale ? undefined : checkExternalLearner(view)
  if (blocker === undefined) return []
  return [createFinding('ExternalLearner', `${blocker.detail}.`)]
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
  const stuck = (remediation: string): Finding => createFinding('LearnerStuck', message, remediation)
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
  return createFinding('LearnerSlow', message)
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
    return createFinding('JoinerUnreachable', message)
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
  return createFinding('JoinerRefused', message, `${hint} The server's log has the full error.`)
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
    return createFinding('JoinerEvicted',
      `${node} was admitted and then evicted: ${message ?? 'it never became a voter'}.`)
  })
}
