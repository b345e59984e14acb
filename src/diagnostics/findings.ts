/** What is wrong with a cluster, or could be better, and what to do about it. */
import {
  areApart, describe, missingVoters, nameOf, pendingMembers, whyElsewhere, whyPending
} from '../admission/rules/quorum.ts'
import { hexId, isStarted } from '../admission/rules/types.ts'
import type { Alarm, ClusterView, ObservedMember, Wait } from '../admission/rules/types.ts'
import type { Policy } from '../admission/rules/policy.ts'
import { outlook } from '../admission/rules/verdict.ts'
import { formatDuration } from '../lib/duration.ts'
import { REASONS } from '../admission/rules/reasons.ts'

export interface Advice {
  /** wrong: something does not work, or soon will not. advice: it works, as somebody wants it, or could be better. */
  readonly level: 'wrong' | 'advice'
  /** A sentence. */
  readonly what: string
  /** Commands are in backticks. */
  readonly todo: string
}

export function wrong (what: string, todo: string): Advice {
  return { level: 'wrong', what, todo }
}

export function advice (what: string, todo: string): Advice {
  return { level: 'advice', what, todo }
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
export function onTrouble ({ reason, detail }: Wait): Advice {
  return wrong(`${detail}.`, REASONS[reason].remedy)
}

/** @param nowMs wall clock, which is good enough for ages that are only shown */
export function advise (view: ClusterView, policy: Policy, nowMs = Date.now()): Advice[] {
  const obstacle = outlook(view, policy)
  const missing = missingVoters(view)
  const found = view.alarms.map(alarm => wrong(`etcd has raised the alarm ${alarm}.`, ON_ALARM[alarm]))
  if (view.stale && missing.length === 0 && view.alarms.length === 0) {
    found.push(wrong('etcd has no quorum, though its voters answer.', 'Check that they can reach each other.'))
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
    found.push(wrong(
      'Servers behind one address have different CAs, so joiners trust only some of them.',
      'Give all of them the same `--pki-dir`.'
    ))
  }
  if (view.pause !== undefined) {
    const { who, why } = view.pause
    found.push(advice(`Nobody is let in: admission is paused by ${who}: ${why}.`, REASONS.Paused.remedy))
  }
  if (obstacle?.reason === 'ClusterFull') {
    found.push(advice(`Nobody is let in: ${obstacle.detail}.`, REASONS.ClusterFull.remedy))
  }
  return found
}

/** @param blocksOthers nobody is let in while this voter is missing */
function onMissing (view: ClusterView, member: ObservedMember, blocksOthers: boolean): Advice {
  const title = describe(member)
  if (member.there && member.cutOffForMs > 0) {
    return wrong(
      `${title} answers its clients, but cannot be reached at its peer URL, ${member.peerUrls.join(', ')}.`,
      'Open that port to the other members: etcd lets nobody in while one of them cannot reach it.'
    )
  }
  // By ID: the name is a joiner's own choice, and not safe to paste into a shell.
  const remove = `\`lockkeeper member remove ${hexId(member.id)}\``
  if (member.peer === 'elsewhere') {
    const what = `${title} is missing: ${whyElsewhere(member)}.`
    return wrong(what, `To let it join again, first run ${remove}.`)
  }
  const what = isStarted(member) ? `${title} does not answer.` : `${title} counts as a voter, but does not run.`
  if (view.stale) {
    return wrong(what, 'Start it: without a quorum it cannot be removed. ' +
      'If most voters are gone for good, follow etcd\'s documentation on disaster recovery.')
  }
  return wrong(what, `Start it. If it is gone for good, run ${remove} and let a new member join.` +
    (blocksOthers ? ' Until then, nobody can join.' : ''))
}

/** Two that both reach the leader go on, but may elect no other one when that fails. */
function onDisconnected ({ members }: ClusterView): Advice[] {
  // A member that was seen to start may not be connected yet.
  const settled = members.filter(({ fit, fitForMs, seenForMs }) => fit && fitForMs >= Math.min(SETTLED_MS, seenForMs))
  return settled.flatMap((one, at) => settled.slice(at + 1).flatMap(other => {
    if (!areApart(one, other)) return []
    const ports = [...one.peerUrls, ...other.peerUrls].join(' and ')
    return wrong(
      `${describe(one)} and ${describe(other)} run, but have no connection to each other.`,
      `Open the way between them, at ${ports}: until then the cluster may not survive the loss of another member.`
    )
  }))
}

/** Members that are not voters yet, and keep everybody else out for longer than a join takes. */
function onPending (view: ClusterView, policy: Policy, nowMs: number): Advice[] {
  return pendingMembers(view).filter(({ isLearner }) => isLearner).flatMap(member => {
    const why = whyPending(view, member)
    const addedAt = view.records.get(member.id)?.addedAt ?? view.slot?.value.since ?? ''
    const isLate = member.silentForMs >= LATE_MS || nowMs - Date.parse(addedAt) >= LATE_MS
    const hasProblem = member.cutOffForMs > 0 || member.distrust !== undefined
    if (why === undefined || !(isLate || hasProblem)) return []
    const what = `${nameOf(view, member)} was let in, but is not a voter yet: ${why}.`
    if (view.slot === undefined && view.replicas.length === 0) {
      return wrong(what, 'No server is running to finish the join. Start one: `lockkeeper serve`.')
    }
    const remedy = remedyFor(member)
    if (remedy === undefined) return advice(what, 'All others wait for it. A large database takes longer.')
    const limit = formatDuration(policy.startTimeoutMs)
    return wrong(what, `${remedy}All others wait for it. If this lasts for ${limit}, it is removed.`)
  })
}

/** @returns undefined when the member only needs time, and '' when `whyPending` says it all */
function remedyFor ({ there, peer, peerUrls, cutOffForMs, distrust }: ObservedMember): string | undefined {
  if (peer === 'elsewhere' || distrust !== undefined) return ''
  if (cutOffForMs > 0) return 'Open that port to the other members, or let it join with the right `--peer-url`. '
  return there ? undefined : `Read its log, and check that the others can reach ${peerUrls.join(', ')}. `
}

function onUnreachable (view: ClusterView): Advice[] {
  const members = new Set(view.members.map(member => nameOf(view, member)))
  return view.unreachable.filter(({ node }) => !members.has(node)).map(({ node, peerAddress }) => {
    return advice(`${node} wants to join, but cannot be reached at ${peerAddress}.`, REASONS.JoinerUnreachable.remedy)
  })
}

/** Members that were let in and removed again within the last hour, and have not come back. */
function onGivenUp (view: ClusterView, nowMs: number): Advice[] {
  const members = new Set(view.members.map(member => nameOf(view, member)))
  // Records are sorted by age, so the last one of each node stays.
  const lastOf = new Map([...view.records.values()].map(record => [record.node, record]))
  return [...lastOf.values()].flatMap(({ node, evictingAt, evictedAt, dataLost, why }) => {
    const isRecent = evictedAt !== undefined && nowMs - Date.parse(evictedAt) < TOLD_FOR_MS
    if (!isRecent || evictingAt === undefined || dataLost === true || members.has(node)) return []
    const what = `${node} was let in, and removed again: ${why ?? 'it never became a voter'}.`
    return wrong(what, 'Fix that, then let it join again.')
  })
}
