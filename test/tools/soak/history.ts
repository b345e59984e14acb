/** What happened in a soak run: the calls of its clients, and the faults and commands around them. */

/** One call to etcd. workload/main.go documents the fields. */
export interface Operation {
  /** The name of the host whose member was called. */
  readonly client: string
  readonly kind: 'put' | 'get' | 'members'
  readonly key: string
  readonly value: string
  readonly startMs: number
  readonly endMs: number
  readonly error?: string
  readonly clusterId?: string
  readonly revision?: number
  readonly members?: readonly Member[]
}

export interface Member {
  readonly id: string
  /** Empty until the member has started. */
  readonly name: string
  readonly peerUrl: string
  readonly isLearner: boolean
}

export interface Interval {
  readonly startMs: number
  readonly endMs: number
}

/** Something that the test did or found. */
export interface Event extends Interval {
  /** `unchecked` is a check that could not be made. */
  readonly type: 'fault' | 'command' | 'remedy' | 'violation' | 'unchecked'
  readonly name: string
  /** The names of the hosts that it acted on. */
  readonly hosts: readonly string[]
  readonly detail: string
}

/** A step of the test itself that failed on a host, such as reading a key or copying a backup. */
export interface FailedStep extends Interval {
  readonly host: string
  readonly detail: string
}

export interface History {
  /** Ordered by arrival, which is roughly by `endMs`. */
  readonly operations: Operation[]
  readonly events: Event[]
}

/** A period in which one host served one cluster without interruption. */
export interface Span extends Interval {
  readonly host: string
  readonly clusterId: string
}

/** A shorter pause between two successful calls does not count as an outage. It covers one timeout and an election. */
export const MAX_PAUSE_MS = 5_000

/** Reads CLOCK_MONOTONIC, as the clients do. */
export function nowMs (): number {
  return Number(process.hrtime.bigint() / 1_000n) / 1_000
}

/** Merges the successful calls into spans, ordered by their start. */
export function listSpans (operations: readonly Operation[], maxPauseMs = MAX_PAUSE_MS): Span[] {
  const spans: Span[] = []
  for (const { client: host, clusterId, startMs, endMs } of operations) {
    if (clusterId === undefined) continue
    const index = spans.findLastIndex(span => span.host === host)
    const last = spans[index]
    if (last?.clusterId === clusterId && endMs - last.endMs <= maxPauseMs) spans[index] = { ...last, endMs }
    else spans.push({ host, clusterId, startMs, endMs })
  }
  return spans
}

/** Returns the clusters that have served a call that started after `sinceMs`, with the hosts that served it. */
export function listServing (operations: readonly Operation[], sinceMs: number): Map<string, Set<string>> {
  const serving = new Map<string, Set<string>>()
  for (const { client, clusterId, startMs } of operations) {
    if (clusterId === undefined || startMs < sinceMs) continue
    serving.set(clusterId, (serving.get(clusterId) ?? new Set<string>()).add(client))
  }
  return serving
}

/** Returns a cluster's members as last seen before `beforeMs`, or none if no client has seen the cluster. */
export function findMembers (
  operations: readonly Operation[], clusterId: string, beforeMs = Infinity
): readonly Member[] {
  const lists = operations.filter(op => op.kind === 'members' && op.clusterId === clusterId && op.endMs < beforeMs)
  return lists.sort((a, b) => a.startMs - b.startMs).at(-1)?.members ?? []
}

/** Reports whether two intervals have a moment in common. */
export function overlaps (a: Interval, b: Interval): boolean {
  return a.startMs <= b.endMs && b.startMs <= a.endMs
}
