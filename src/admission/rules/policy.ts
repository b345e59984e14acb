/** The limits that decide, and their defaults. Some of them are options of `serve`. */
export interface Policy {
  /** How long until another server takes over the join that a dead one attended. */
  readonly lockTtlMs: number
  /** How long a joiner may give no sign of life, or be unreachable at its peer URL. */
  readonly startTimeoutMs: number
  /** How long a learner that answers may make no progress. */
  readonly stallTimeoutMs: number
  /** How long a learner may take to catch up if its progress cannot be read. */
  readonly catchUpTimeoutMs: number
  /**
   * How long a voter must have been silent before a joiner with its name and address replaces it, if nothing proves
   * that it is the same node. Longer than a host takes to restart.
   */
  readonly replaceAfterMs: number
  readonly maxMembers: number
  /** Where a newcomer's peer URL may lead, as ranges such as `10.0.0.0/8`; none for any address. */
  readonly peerCidr: readonly string[]
  readonly maxQueueLength: number
  /** How long a joiner keeps its place in the line without asking again. */
  readonly queueTtlMs: number
}

export const DEFAULT_POLICY: Policy = {
  lockTtlMs: 10_000,
  startTimeoutMs: 5 * 60_000,
  stallTimeoutMs: 5 * 60_000,
  catchUpTimeoutMs: 60 * 60_000,
  replaceAfterMs: 5 * 60_000,
  maxMembers: 7,
  peerCidr: [],
  maxQueueLength: 64,
  // Longer than a k0s joiner ever sleeps between requests (60 s), so that it keeps its place.
  queueTtlMs: 90_000
}
