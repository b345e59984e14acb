/** Judges a finished history. These functions perform no I/O, and each returns a description of every violation. */
import { findMembers, listSpans, MAX_PAUSE_MS, overlaps } from './history.ts'
import type { Event, FailedStep, History, Interval, Member, Operation, Span } from './history.ts'

/** A cluster that has served for a minute must survive a restore. The rest is a margin. */
const ESTABLISHED_MS = 65_000
/** How long after a fault or a command its host may still go down because of it. */
const AFTERMATH_MS = 5_000
/** A server records every ten seconds that its cluster is serving. The rest is a margin. */
const RECORDING_MS = 15_000
/** A client records a call at least every few seconds, even if its member is down. The rest is a margin. */
const MAX_CLIENT_SILENCE_MS = 30_000

/** Finds the member lists with more than one member that does not vote yet. */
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
  const succeeded = operations.filter(({ kind, clusterId }) => kind !== 'members' && clusterId !== undefined)
  const moments = succeeded
    .flatMap(op => [{ op, atMs: op.startMs, isEnd: false }, { op, atMs: op.endMs, isEnd: true }])
    .sort((a, b) => a.atMs - b.atMs)
  const acknowledged = new Map<string, number>()
  const violations = new Map<string, string>()
  for (const { op, isEnd } of moments) {
    const { kind, clusterId = '', revision = 0 } = op
    const latest = acknowledged.get(clusterId) ?? 0
    if (isEnd) {
      acknowledged.set(clusterId, Math.max(latest, revision))
      continue
    }
    const minRevision = kind === 'put' ? latest + 1 : latest
    if (revision < minRevision && !violations.has(clusterId)) {
      violations.set(clusterId, `cluster ${clusterId} went back from revision ${latest} to ${revision}`)
    }
  }
  return [...violations.values()]
}

/**
 * Finds the established clusters that stopped permanently, although a majority of their voters was left alone and no
 * command was forcing it. Their writes since the backup are lost. Expects one cluster to be serving at the end.
 */
export function checkRestores ({ operations, events }: History): string[] {
  const spans = listSpans(operations)
  return listSupersededClusters(spans).flatMap(({ clusterId, endMs }) => {
    const restore = events.findLast(event => isRestore(event) && event.startMs < endMs)
    if (restore === undefined) return []
    const wasForced = events.some(event => isForced(event) && affects(event, { startMs: endMs, endMs }))
    if (wasForced) return []

    const lastMinute = { startMs: endMs - ESTABLISHED_MS, endMs }
    // The members of a cluster do not all stop at the same moment.
    const untilStopped = { startMs: lastMinute.startMs, endMs: Math.max(restore.startMs, endMs - AFTERMATH_MS) }
    const clusterSpans = spans.filter(span => span.clusterId === clusterId)
    const voters = findMembers(operations, clusterId, endMs).filter(({ isLearner }) => !isLearner)
    const established = voters.filter(({ name }) =>
      !wasDisturbed(name, lastMinute, events) && servedThroughout(name, untilStopped, clusterSpans))
    if (!isMajority(established, voters)) return []
    return `the restore on ${restore.hosts.join()} stopped cluster ${clusterId}, which had served for over a minute`
  })
}

/** Returns the last span of every cluster, except for the cluster that served last. */
function listSupersededClusters (spans: readonly Span[]): Span[] {
  const byEnd = (a: Span, b: Span): number => a.endMs - b.endMs
  const lastSpans = new Map(spans.toSorted(byEnd).map(span => [span.clusterId, span]))
  return [...lastSpans.values()].sort(byEnd).slice(0, -1)
}

/** Reports whether an event, or its aftermath, falls into a period. */
function affects ({ startMs, endMs }: Event, period: Interval): boolean {
  return overlaps({ startMs, endMs: endMs + AFTERMATH_MS }, period)
}

function wasDisturbed (host: string, period: Interval, events: readonly Event[]): boolean {
  return events.some(event => event.hosts.includes(host) && affects(event, period))
}

function servedThroughout (host: string, period: Interval, spans: readonly Span[]): boolean {
  return spans.some(span => span.host === host && span.startMs <= period.startMs && span.endMs >= period.endMs)
}

/**
 * Finds the failed steps that the plan does not explain. A host is expected not to respond during a fault of its own,
 * or while a command is running, because a command on any host may stop its member. Otherwise the test is broken.
 */
export function checkFailedSteps (steps: readonly FailedStep[], events: readonly Event[]): string[] {
  const faults = events.filter(({ type }) => type === 'fault')
  const commands = events.filter(({ type }) => type === 'command')
  const isExplained = (step: FailedStep): boolean =>
    wasDisturbed(step.host, step, faults) || commands.some(command => overlaps(command, step))
  return steps.filter(step => !isExplained(step)).map(({ host, detail }) => `${host} was left alone, but ${detail}`)
}

/** Reports whether writes were acknowledged before, during and after a period, on any hosts and without an outage. */
export function wasWritable (operations: readonly Operation[], { startMs, endMs }: Interval): boolean {
  const writes = operations.filter(({ kind, clusterId }) => kind === 'put' && clusterId !== undefined)
  const sorted = writes.toSorted((a, b) => a.endMs - b.endMs)
  const first = sorted.findLastIndex(write => write.endMs < startMs)
  const last = sorted.findIndex(write => write.startMs > endMs)
  if (first === -1 || last === -1) return false
  const timesMs = sorted.slice(first, last + 1).map(write => write.endMs)
  return timesMs.every((atMs, index) => atMs - (timesMs[index - 1] ?? atMs) <= MAX_PAUSE_MS)
}

/** Returns the names of the members that their cluster had at `sinceMs`, and that a later list lacks. */
export function listRemovedMembers (operations: readonly Operation[], sinceMs: number): string[] {
  const lists = operations.filter(({ kind, startMs }) => kind === 'members' && startMs >= sinceMs)
  const removed = lists.flatMap(({ clusterId = '', members = [] }) =>
    findMembers(operations, clusterId, sinceMs).filter(({ id }) => !members.some(member => member.id === id)))
  return [...new Set(removed.map(({ name }) => name))]
}

/** Finds the clients that have stopped recording calls. Their hosts would seem to be down, whatever they serve. */
export function checkClients (operations: readonly Operation[], clients: readonly string[], nowMs: number): string[] {
  const recent = operations.filter(({ endMs }) => endMs >= nowMs - MAX_CLIENT_SILENCE_MS)
  const active = new Set(recent.map(({ client }) => client))
  return clients.filter(client => !active.has(client)).map(client => `the client on ${client} has stopped`)
}

/**
 * Lists the clusters that have served since every notice, each with the hosts that have had time to record that. No
 * notice may keep such a cluster down.
 */
export function listServiceWitnesses ({ operations, events }: History): Map<string, string[]> {
  const lastNoticeMs = Math.max(...events.filter(mayIssueNotice).map(({ endMs }) => endMs))
  const witnesses = new Map<string, string[]>()
  const recorded = listSpans(operations).filter(span => hasRecorded(span, events, lastNoticeMs))
  for (const { clusterId, host } of recorded) {
    witnesses.set(clusterId, [...witnesses.get(clusterId) ?? [], host])
  }
  return witnesses
}

/** Reports whether an established span has a period after `sinceMs` in which its host was left alone to record it. */
function hasRecorded ({ host, startMs, endMs }: Span, events: readonly Event[], sinceMs: number): boolean {
  let fromMs = Math.max(sinceMs, startMs + ESTABLISHED_MS)
  const hostEvents = events.filter(({ hosts }) => hosts.includes(host)).sort((a, b) => a.startMs - b.startMs)
  for (const event of hostEvents) {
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
  const hasMajority = (voters: readonly Member[]): boolean =>
    isMajority(voters.filter(({ id }) => availableIds.includes(id)), voters)
  return hasMajority(members) && hasMajority(members.filter(({ isLearner }) => !isLearner))
}

function isMajority (some: readonly Member[], all: readonly Member[]): boolean {
  return some.length > all.length / 2
}
