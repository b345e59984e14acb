/** What is wrong with a cluster, or could be better, and what to do about it. */
import {
  areDisconnected, formatMember, missingVoters, displayName, pendingMembers, explainForeignPeer, explainPending
} from '../admission/rules/quorum.ts'
import { hexId, isStarted } from '../admission/rules/types.ts'
import type { Alarm, ClusterView, ObservedMember, Wait } from '../admission/rules/types.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { admissionBlocker } from '../admission/rules/verdict.ts'
import { formatDuration } from '../lib/duration.ts'
import { REASONS } from '../admission/rules/reasons.ts'

export interface Finding {
  /** wrong: something does not work, or soon will not. advice: it works, as somebody wants it, or could be better. */
  readonly severity: 'error' | 'warning'
  /** A sentence. */
  readonly message: string
  /** Commands are in backticks. */
  readonly remediation: string
}

export function errorFinding (what: string, todo: string): Finding {
  return { severity: 'error', message: what, remediation: todo }
}

export function warningFinding (what: string, todo: string): Finding {
  return { severity: 'warning', message: what, remediation: todo }
}

const ON_ALARM: Readonly<Record<Alarm, string>> = {
  NOSPACE: 'The database is full, so etcd takes no writes. ' +
    'Compact and defragment it, then run `etcdctl alarm disarm`.',
  CORRUPT: 'The members\' data differs. Follow etcd\'s documentation on data corruption.'
}
/** After this time a member that is no voter yet deserves a look. */
const LATE_MS = 30_000
/** Longer than members take to connect, and to say so. */
const SETTLED_MS = 20_000
/** How long a removed joiner is reported. */
const TOLD_FOR_MS = 3_600_000

/** For when there is no view of the cluster. */
export function unavailableFinding ({ reason, detail }: Wait): Finding {
  return errorFinding(`${detail}.`, REASONS[reason].remediation)
}

/** @param nowMs wall clock, which is good enough for ages that are only shown */
export function collectFindings (view: ClusterView, policy: Policy, nowMs = Date.now()): Finding[] {
  const obstacle = admissionBlocker(view, policy)
  const missing = missingVoters(view)
  const found = view.alarms.map(alarm => errorFinding(`etcd has raised the alarm ${alarm}.`, ON_ALARM[alarm]))
  if (view.stale && missing.length === 0 && view.alarms.length === 0) {
    found.push(errorFinding('etcd has no quorum, though its voters answer.', 'Check that they can reach each other.'))
  }
  found.push(
    ...missing.map(member => onMissing(view, member, obstacle?.reason === 'MemberDown')),
    ...onDisconnected(view),
    ...onPending(view, policy, nowMs),
    ...onUnreachable(view),
    ...onGivenUp(view, nowMs)
  )
  const casByAddress = new Map(view.replicas.map(({ address, caFingerprint }) => [address, caFingerprint]))
  if (view.replicas.some(({ address, caFingerprint }) => caFingerprint !== casByAddress.get(address))) {
    found.push(errorFinding(
      'Servers behind one address have different CAs, so joiners trust only some of them.',
      'Give all of them the same `--pki-dir`.'
    ))
  }
  if (view.pause !== undefined) {
    const { user: who, reason: why } = view.pause
    found.push(warningFinding(`Nobody is let in: admission is paused by ${who}: ${why}.`, REASONS.Paused.remediation))
  }
  if (obstacle?.reason === 'ClusterFull') {
    found.push(warningFinding(`Nobody is let in: ${obstacle.detail}.`, REASONS.ClusterFull.remediation))
  }
  return found
}

/** @param blocksOthers nobody is let in while this voter is missing */
function onMissing (view: ClusterView, member: ObservedMember, blocksOthers: boolean): Finding {
  const title = formatMember(member)
  if (member.alive && member.peerUnreachableForMs > 0) {
    return errorFinding(
      `${title} answers its clients, but cannot be reached at its peer URL, ${member.peerUrls.join(', ')}.`,
      'Open that port to the other members: etcd lets nobody in while one of them cannot reach it.'
    )
  }
  // By ID: the name is a joiner's own choice, and not safe to paste into a shell.
  const remove = `\`lockkeeper member remove ${hexId(member.id)}\``
  if (member.peer === 'foreign') {
    const what = `${title} is missing: ${explainForeignPeer(member)}.`
    return errorFinding(what, `To let it join again, first run ${remove}.`)
  }
  const what = isStarted(member) ? `${title} does not answer.` : `${title} counts as a voter, but does not run.`
  if (view.stale) {
    return errorFinding(what, 'Start it: without a quorum it cannot be removed. ' +
      'If most voters are gone for good, follow etcd\'s documentation on disaster recovery.')
  }
  return errorFinding(what, `Start it. If it is gone for good, run ${remove} and let a new member join.` +
    (blocksOthers ? ' Until then, nobody can join.' : ''))
}

/** Two that both reach the leader go on, but may elect no other one when that fails. */
function onDisconnected ({ members }: ClusterView): Finding[] {
  // A member that was seen to start may not be connected yet.
  const settled = members.filter(({ ready: fit, readyForMs: fitForMs, observedForMs: seenForMs }) => fit && fitForMs >= Math.min(SETTLED_MS, seenForMs))
  return settled.flatMap((one, at) => settled.slice(at + 1).flatMap(other => {
    if (!areDisconnected(one, other)) return []
    const ports = [...one.peerUrls, ...other.peerUrls].join(' and ')
    return errorFinding(
      `${formatMember(one)} and ${formatMember(other)} run, but have no connection to each other.`,
      `Open the way between them, at ${ports}: until then the cluster may not survive the loss of another member.`
    )
  }))
}

/** Members that are not voters yet, and keep everybody else out for longer than a join takes. */
function onPending (view: ClusterView, policy: Policy, nowMs: number): Finding[] {
  return pendingMembers(view).filter(({ isLearner }) => isLearner).flatMap(member => {
    const why = explainPending(view, member)
    const addedAt = view.records.get(member.id)?.addedAt ?? view.lock?.value.since ?? ''
    const isLate = member.unreachableForMs >= LATE_MS || nowMs - Date.parse(addedAt) >= LATE_MS
    const hasProblem = member.peerUnreachableForMs > 0 || member.tlsError !== undefined
    if (why === undefined || !(isLate || hasProblem)) return []
    const what = `${displayName(view, member)} was let in, but is not a voter yet: ${why}.`
    if (view.lock === undefined && view.replicas.length === 0) {
      return errorFinding(what, 'No server is running to finish the join. Start one: `lockkeeper serve`.')
    }
    const remedy = remedyFor(member)
    if (remedy === undefined) return warningFinding(what, 'All others wait for it. A large database takes longer.')
    const limit = formatDuration(policy.startTimeoutMs)
    return errorFinding(what, `${remedy}All others wait for it. If this lasts for ${limit}, it is removed.`)
  })
}

/** @returns undefined when the member only needs time, and '' when `whyPending` says it all */
function remedyFor ({ alive: there, peer, peerUrls, peerUnreachableForMs: cutOffForMs, tlsError: distrust }: ObservedMember): string | undefined {
  if (peer === 'foreign' || distrust !== undefined) return ''
  if (cutOffForMs > 0) return 'Open that port to the other members, or let it join with the right `--peer-url`. '
  return there ? undefined : `Read its log, and check that the others can reach ${peerUrls.join(', ')}. `
}

function onUnreachable (view: ClusterView): Finding[] {
  const members = new Set(view.members.map(member => displayName(view, member)))
  return view.unreachable.filter(({ node }) => !members.has(node)).map(({ node, peerAddress }) => {
    return warningFinding(`${node} wants to join, but cannot be reached at ${peerAddress}.`, REASONS.JoinerUnreachable.remediation)
  })
}

/** Members that were let in and removed again within the last hour, and have not come back. */
function onGivenUp (view: ClusterView, nowMs: number): Finding[] {
  const members = new Set(view.members.map(member => displayName(view, member)))
  // Records are sorted by age, so the last one of each node stays.
  const lastOf = new Map([...view.records.values()].map(record => [record.node, record]))
  return [...lastOf.values()].flatMap(({ node, evictingAt, evictedAt, dataLost, message: why }) => {
    const isRecent = evictedAt !== undefined && nowMs - Date.parse(evictedAt) < TOLD_FOR_MS
    if (!isRecent || evictingAt === undefined || dataLost === true || members.has(node)) return []
    const what = `${node} was let in, and removed again: ${why ?? 'it never became a voter'}.`
    return errorFinding(what, 'Fix that, then let it join again.')
  })
}
