/** What all parts of one server's admission core work with. */
import type { AdmissionDeps } from './ports.ts'
import type { Policy } from './rules/policy.ts'
import type { ViewCache } from './view.ts'

export interface AdmissionContext {
  readonly deps: AdmissionDeps
  readonly views: ViewCache
  readonly policy: Policy
  /** The ID of this server among its replicas. */
  readonly replicaId: string
}
