/** Relates the deadlines of probes to etcd's election timeout, which states how much latency a cluster expects. */

/** Leaves a busy member on a fast network time to respond. */
export const MIN_PROBE_TIMEOUT_MS = 700
/** Covers a geostationary satellite link. Every refresh of the view waits this long for a member that is down. */
export const MAX_PROBE_TIMEOUT_MS = 1_500
/** A probe outlives its round by this much, so that waiting for one dead member does not expire the other probes. */
const PROBE_MARGIN_MS = 300
const DEFAULT_ELECTION_TIMEOUT_MS = 1_000

/** Parses the untrusted value of etcd's --election-timeout, in milliseconds. Falls back to etcd's default. */
export function parseElectionTimeoutMs (flag: unknown): number {
  const timeoutMs = typeof flag === 'string' ? Number(flag) : NaN
  return timeoutMs > 0 ? timeoutMs : DEFAULT_ELECTION_TIMEOUT_MS
}

/**
 * Returns the longest round trip to a member that counts as a response. An election takes two round trips, so etcd
 * itself tolerates no more than half of its election timeout.
 * @param electionTimeout the value of etcd's flag, in milliseconds. Untrusted.
 */
export function chooseProbeTimeoutMs (electionTimeout: unknown): number {
  const electionMs = parseElectionTimeoutMs(electionTimeout)
  return Math.min(MAX_PROBE_TIMEOUT_MS, Math.max(MIN_PROBE_TIMEOUT_MS, Math.round(electionMs / 2)))
}

/** Returns how long a successful probe stays valid, counted from when it was sent. */
export function probeTtlMs (probeTimeoutMs: number): number {
  return probeTimeoutMs + PROBE_MARGIN_MS
}
