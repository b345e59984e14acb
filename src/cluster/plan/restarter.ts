import type { EtcdOptions } from '../../etcd/connect.ts'
import type { PlanContext } from './context.ts'
import type { RestartGuard } from './plan.ts'

/** Restarts a running member with its present options. A platform implements it in its `restart.ts`. */
export interface Restarter {
  /** True if the restart takes root. */
  readonly needsSystemd: boolean
  /** Where the lock is that excludes an install or a restore. */
  readonly lockDir: string
  /** Returns the guard that protects quorum, given a function that loads the options for the member's etcd. */
  readonly guard: (loadOptions: () => Promise<EtcdOptions>) => RestartGuard
  /** Resolves once etcd has stopped, or the operator has been asked to stop it. */
  readonly restart: (context: PlanContext) => Promise<void>
}
