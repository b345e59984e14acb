import type { PlanContext } from './context.ts'

/** Restarts a running member with its present options. A platform implements it in its `restart.ts`. */
export interface Restarter {
  /** True if the restart takes root. */
  readonly needsSystemd: boolean
  /** Where the lock is that excludes an install or a restore. */
  readonly lockDir: string
  /** Names the member in the cluster's restart lock, if its host may have several. */
  readonly lockHolder?: string
  /** Resolves once etcd has stopped, or the operator has been asked to stop it. */
  readonly restart: (context: PlanContext) => Promise<void>
}
