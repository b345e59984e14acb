/**
 * The timeouts of single calls to etcd, by what the call has to wait for.
 *
 * A timeout that has a reason of its own stays beside its use, with that reason. Admission's health probes adapt to the
 * round-trip time; see src/admission/rules/timing.ts.
 */

/** One member responds from its own state, which needs no quorum. */
export const PROBE_TIMEOUT_MS = 1_000

/** A read that may need the leader. It allows for an election, which takes 1 to 2 s. */
export const READ_TIMEOUT_MS = 2_000

/** A write, which needs an fsync on a majority. It is short, because k0s allows only 10 s for a whole join attempt. */
export const WRITE_TIMEOUT_MS = 2_000

/**
 * How long a copy of etcd's or Kubernetes's state is used without reading it again. A quiet watch is no evidence that
 * nothing has changed, because a member whose disk hangs keeps it open.
 */
export const CACHE_TRUST_MS = 5_000

/** A read or write for an operator's command, or for periodic upkeep. No joiner is waiting for it. */
export const COMMAND_TIMEOUT_MS = 3_000
