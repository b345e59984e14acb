/** Joins this host to an existing etcd cluster and runs its member, as a child process or under a service manager. */
import * as clientPhases from './client-phases.ts'
import type { JoinOptions } from './context.ts'
import { runJoin } from './run.ts'

/**
 * Joins the cluster, or restarts the existing member. Resolves when etcd exits because `signal` was aborted or the
 * member left the cluster. If a service manager runs etcd, resolves as soon as the environment file is written.
 * @throws LockkeeperError with one of the codes in errors.ts
 */
export async function joinCluster (options: JoinOptions): Promise<void> {
  // A command that has dropped root privileges may be unable to import anything later.
  await runJoin(options, async () => clientPhases)
}
