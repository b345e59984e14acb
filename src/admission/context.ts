/** The per-server and per-request state that the admission modules share. */
import type { AdmissionDeps } from './ports.ts'
import type { JoinRequestOptions } from './responses.ts'
import type { Policy } from './rules/policy.ts'
import type { ClusterView, JoinRequest } from './rules/types.ts'
import type { Verdict } from './rules/verdict.ts'
import type { ViewCache } from './view.ts'

export interface AdmissionContext {
  readonly deps: AdmissionDeps
  readonly views: ViewCache
  /** Returns the current policy, which follows the cluster settings. */
  readonly policy: () => Policy
  /** Identifies this server replica in the join lock and in queue entries. */
  readonly replicaId: string
}

/** A join request in progress. */
export interface RequestContext extends Pick<JoinRequestOptions, 'confirmToken'> {
  request: JoinRequest
  /** The arrival time in RFC 3339 format. */
  readonly requestedAt: string
  /** Reports whether the response is decided or the client has disconnected. */
  isDone: () => boolean
  /** Reports whether the request may be held any longer. */
  canWait: () => boolean
  /** Reports whether the server is shutting down. */
  isDraining: () => boolean
  /** Updates `request` by matching the joiner against the members in `view`. See `identifyJoiner`. */
  identify: (view: ClusterView | undefined) => Promise<void>
  /** Returns the verdict on the request. The lock holder passes its lock revision so that it does not block itself. */
  evaluate: (view: ClusterView, ownLockRevision?: bigint) => Verdict
}
