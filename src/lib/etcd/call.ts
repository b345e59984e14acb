/** The options and the result of a call to etcd. Failures are values, so callers must handle them. */

/**
 * The failures that the protocol distinguishes. src/etcd/client/errors.ts derives them from gRPC codes and messages.
 * `never-sent` guarantees that the request did not leave this process. `ambiguous` means that etcd may have applied it.
 * `timed-out` means that etcd itself gave up waiting, which it does with or without quorum.
 */
export type FailureKind =
  | 'never-sent' | 'ambiguous' | 'canceled'
  | 'no-quorum' | 'timed-out' | 'learner-endpoint'
  | 'unhealthy' | 'not-enough-started' | 'peer-url-exists' | 'member-id-exists' | 'too-many-learners'
  | 'not-in-sync' | 'not-learner' | 'member-not-found'
  | 'lease-not-found' | 'no-space' | 'corrupt' | 'overloaded' | 'auth' | 'invalid' | 'compacted'

export interface EtcdFailure {
  readonly kind: FailureKind
  /** The error message from etcd or gRPC. */
  readonly message: string
}

export type EtcdResult<T> =
  | { readonly ok: true, readonly value: T }
  | { readonly ok: false, readonly failure: EtcdFailure }

/** Returns a successful result. */
export function ok<T> (value: T): EtcdResult<T> {
  return { ok: true, value }
}

/** Returns a failed result. */
export function fail (kind: FailureKind, message: string): { readonly ok: false, readonly failure: EtcdFailure } {
  return { ok: false, failure: { kind, message } }
}

/** Reports whether a failed write may have been applied anyway, or may still be applied later. */
export function isOutcomeUnknown ({ kind }: EtcdFailure): boolean {
  return kind === 'ambiguous' || kind === 'canceled' || kind === 'no-quorum' || kind === 'timed-out'
}

export interface CallOptions {
  readonly timeoutMs: number
  /** Cancels the call before it times out. */
  readonly signal?: AbortSignal | undefined
  /** Makes a member without a leader fail the call at once, instead of waiting for an election. */
  readonly requiresLeader?: boolean
}
