/** Translates etcd failures and lost races into the responses that clients receive. */
import type { EtcdFailure, FailureKind } from '../lib/etcd.ts'
import type { RetryableReason } from '../lib/reasons.ts'
import { mustWait } from './rules/types.ts'
import type { Refusal, Wait } from './rules/types.ts'
import type { Verdict } from './rules/verdict.ts'

export const LOCK_LOST = mustWait('JoinInProgress', 'the server lost the join lock')
export const REQUEST_CANCELED = mustWait('JoinInProgress', 'the request was canceled')

const WAITS_BY_FAILURE: Readonly<Partial<Record<FailureKind, readonly [reason: RetryableReason, summary: string]>>> = {
  'no-quorum': ['NoQuorum', 'etcd has no quorum'],
  'timed-out': ['QuorumUnknown', 'etcd timed out'],
  'ambiguous': ['EtcdUnreachable', 'etcd did not respond'],
  'learner-endpoint': ['EtcdUnreachable', 'this etcd member is still a learner (see `lockkeeper status` on a voter)'],
  'endpoints-disagree': ['EndpointsDisagree', 'cannot choose a cluster'],
  'no-space': ['Alarm', 'etcd is out of space (NOSPACE) and rejects writes (see `lockkeeper status`)'],
  'corrupt': ['Alarm', 'etcd has an active CORRUPT alarm'],
  'lease-not-found': ['JoinInProgress', 'a lease has expired'],
  'overloaded': ['EtcdBusy', 'etcd is overloaded'],
  'auth': ['EtcdPermissionDenied', 'etcd denied access (grant the root role, or set a server\'s --etcd-username)']
}

/** Converts a failed etcd call to a wait. The reason defaults to `EtcdUnreachable`. */
export function failureToWait ({ kind, message }: EtcdFailure): Wait {
  const [reason, summary] = WAITS_BY_FAILURE[kind] ?? ['EtcdUnreachable', 'cannot reach etcd']
  return mustWait(reason, `${summary}: ${message}`)
}

/**
 * Returns the blocker for a request whose verdict changed while the server was acting on it. A verdict that calls for a
 * different action becomes a wait, so that the request starts over.
 */
export function verdictToBlocker (verdict: Verdict): Wait | Refusal {
  if (verdict.kind === 'wait' || verdict.kind === 'refuse') return verdict
  return mustWait('JoinInProgress', 'the cluster membership changed during the request')
}
