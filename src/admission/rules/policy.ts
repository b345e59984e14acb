/** Admission limits and timeouts. Most are cluster settings that can change at any time, so do not copy them. */
export interface Policy {
  /** The TTL of the join lock, after which another replica takes over from a failed one. */
  readonly lockTtlMs: number
  /** How long a learner may be down, or unreachable at its peer URL, before it is evicted. */
  readonly startTimeoutMs: number
  /** How long a live learner may go without progress before it is evicted. */
  readonly stallTimeoutMs: number
  /** How long a learner may take to catch up if its progress cannot be measured. */
  readonly catchUpTimeoutMs: number
  /**
   * How long a voter must be unreachable before a joiner with the same name and peer URL can replace it without proof
   * of ownership. Should be longer than a reboot.
   */
  readonly replaceAfterMs: number
  /** How long a voter must be unreachable from both the server and the leader before it is removed. 0 means never. */
  readonly deadMemberTimeoutMs: number
  /** Dead-member cleanup leaves at least this many voters, unless a joiner is waiting to take the place. */
  readonly minVoters: number
  /** The lease of a restart's turn. 0 means that restarts under systemd take no turns. */
  readonly turnTimeoutMs: number
  readonly maxMembers: number
  /** The CIDR ranges that a new member's peer URL must resolve to. An empty list allows any address. */
  readonly peerCidr: readonly string[]
  readonly maxQueueLength: number
  /** How long a joiner keeps its queue position after its last request. */
  readonly queueTtlMs: number
}

export const DEFAULT_POLICY: Policy = {
  lockTtlMs: 10_000,
  startTimeoutMs: 5 * 60_000,
  stallTimeoutMs: 5 * 60_000,
  catchUpTimeoutMs: 60 * 60_000,
  replaceAfterMs: 5 * 60_000,
  deadMemberTimeoutMs: 0,
  minVoters: 3,
  turnTimeoutMs: 10 * 60_000,
  maxMembers: 7,
  peerCidr: [],
  maxQueueLength: 64,
  // Exceeds the maximum k0s retry backoff (60 s), so that a k0s joiner keeps its position.
  queueTtlMs: 90_000
}
