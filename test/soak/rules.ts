/** Judges a finished history. These functions perform no I/O, and each returns a description of every violation. */
import { findMembers, listSpans, overlaps } from './history.ts'
import type { Event, History, Member, Operation, Span } from './history.ts'

/** A cluster that has served for a minute must survive a restore. The rest is a margin. */
const ESTABLISHED_MS = 65_000
/** How long after a fault or a command its host may still go down because of it. */
const AFTERMATH_MS = 5_000
/** A server records every ten seconds that its cluster is serving. The rest is a margin. */
const RECORDING_MS = 15_000

/** Finds the member lists with more than one member that does not vote yet (I1). */
export function checkPendingMembers (operations: readonly Operation[]): string[] {
  return operations.flatMap(({ members = [], clusterId = '' }) => {
    const pending = members.filter(({ isLearner, name }) => isLearner || name === '').map(({ peerUrl }) => peerUrl)
    return pending.length > 1 ? `cluster ${clusterId} has the pending members ${pending.join(' and ')}` : []
  })
}

/**
 * Finds the clusters whose revision went back. That reveals a lost write even if it was overwritten before any read,
 * in which case the history is still linearizable.
 */
export function checkRevisions (operations: readonly Operation[]): string[] {
  const moments = operations.filter(({ kind, clusterId }) => kind !== 'members' && clusterId !== undefined)
    .flatMap(op => [{ op, atMs: op.startMs, isEnd: false }, { op, atMs: op.endMs, isEnd: true }])
  const acknowledged = new Map<string, number>()
  const violations = new Map<string, string>()
  for (const { op: { kind, clusterId = '', revision = 0 }, isEnd } of moments.sort((a, b) => a.atMs - b.atMs)) {
    const latest = acknowledged.get(clusterId) ?? 0
    if (isEnd) {
      acknowledged.set(clusterId, Math.max(latest, revision))
    } else if (revision < (kind === 'put' ? latest + 1 : latest) && !violations.has(clusterId)) {
      violations.set(clusterId, `cluster ${clusterId} went back from revision ${latest} to ${revision}`)
    }
  }
  return [...violations.values()]
}

/**
 * Finds the established clusters that stopped for good, although a majority of their voters was left alone and no
 * command was forcing it. Their writes since the backup are lost. Expects one cluster to be serving at the end.
 */
export function checkRestores ({ operations, events }: History): string[] {
  const spans = listSpans(operations)
  const lastSpans = new Map(spans.toSorted((a, b) => a.endMs - b.endMs).map(span => [span.clusterId, span]))
  const superseded = [...lastSpans.values()].sort((a, b) => a.endMs - b.endMs).slice(0, -1)
  return superseded.flatMap(({ clusterId, endMs }) => {
    const restore = events.findLast(event => isRestore(event) && event.startMs < endMs)
    if (restore === undefined) return []
    const period = { startMs: endMs - ESTABLISHED_MS, endMs }
    const disturbances = events.filter(event => overlaps({ ...event, endMs: event.endMs + AFTERMATH_MS }, period))
    if (disturbances.some(event => isForced(event) && event.endMs + AFTERMATH_MS >= endMs)) return []
    const voters = findMembers(operations, clusterId, endMs).filter(({ isLearner }) => !isLearner)
    const undisturbed = voters.filter(({ name }) => !disturbances.some(({ hosts }) => hosts.includes(name)) &&
      spans.some(span => span.host === name && span.clusterId === clusterId && span.startMs <= period.startMs &&
        span.endMs >= Math.max(restore.startMs, endMs - AFTERMATH_MS)))
    if (!isMajority(undisturbed, voters)) return []
    return `the restore on ${restore.hosts.join()} stopped cluster ${clusterId}, which had served for over a minute`
  })
}

/**
 * Lists the clusters that have served since every notice, each with the hosts that have had time to record that. No
 * notice may keep such a cluster down.
 */
export function listServiceWitnesses ({ operations, events }: History): Map<string, string[]> {
  const lastNoticeMs = Math.max(...events.filter(mayIssueNotice).map(({ endMs }) => endMs))
  const witnesses = new Map<string, string[]>()
  for (const { clusterId, host } of listSpans(operations).filter(span => hasRecorded(span, events, lastNoticeMs))) {
    witnesses.set(clusterId, [...witnesses.get(clusterId) ?? [], host])
  }
  return witnesses
}

/** Reports whether an established span has a period after `sinceMs` in which its host was left alone to record it. */
function hasRecorded ({ host, startMs, endMs }: Span, events: readonly Event[], sinceMs: number): boolean {
  let fromMs = Math.max(sinceMs, startMs + ESTABLISHED_MS)
  for (const event of events.filter(({ hosts }) => hosts.includes(host)).sort((a, b) => a.startMs - b.startMs)) {
    if (event.startMs < fromMs + RECORDING_MS) fromMs = Math.max(fromMs, event.endMs)
  }
  return fromMs + RECORDING_MS <= endMs
}

/** Reports whether an event is a `restore` or a `fence`. Even one that fails may leave a notice, or stop a member. */
export function mayIssueNotice (event: Event): boolean {
  return isRestore(event) || isForced(event)
}

function isRestore ({ detail }: Event): boolean {
  return detail.startsWith('lockkeeper restore ')
}

function isForced ({ detail }: Event): boolean {
  return /^lockkeeper (fence |restore .*--force)/.test(detail)
}

/** Reports whether the members with these IDs are a quorum, even if a learner was promoted since the list was read. */
export function canFormQuorum (members: readonly Member[], availableIds: readonly string[]): boolean {
  return [members, members.filter(({ isLearner }) => !isLearner)]
    .every(voters => isMajority(voters.filter(({ id }) => availableIds.includes(id)), voters))
}

function isMajority (some: readonly Member[], all: readonly Member[]): boolean {
  return some.length > all.length / 2
}
