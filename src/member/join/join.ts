/** Joins this host to an existing etcd cluster and runs its member, as a child process or under a service manager. */
import { checkServiceEnvironment } from '../etcd/config.ts'
import { MemberDir } from '../state/directory.ts'
import type { JoinContext, JoinOptions } from './context.ts'
import { inspectEmptyMemberDir } from './phases/inspect.ts'
import { runPreflightOnce } from './phases/preflight.ts'
import { recoverFromExit } from './phases/recover.ts'
import { superviseEtcd } from './phases/supervise.ts'
import { startMember, withJoinContext } from './pipeline.ts'
import * as restartPhases from './restart.ts'
import type { RetryBudget } from './retry.ts'
import { createChildProcessRunner } from './runners/child-process.ts'
import { createEnvFileRunner } from './runners/env-file.ts'
import type { PreparedMember, StartingRunner } from './runners/runner.ts'

/**
 * Joins the cluster, or restarts the existing member. Resolves when etcd exits because `signal` was aborted or the
 * member left the cluster. If a service manager runs etcd, resolves as soon as the environment file is written.
 * @throws LockkeeperError with one of the codes in errors.ts
 */
export async function joinCluster (options: JoinOptions): Promise<void> {
  const { etcdEnvFile, onEtcdLine, onEvent, checkOnly = false } = options
  if (etcdEnvFile !== undefined) checkServiceEnvironment()
  const createRunner = (memberDir: MemberDir): StartingRunner => etcdEnvFile === undefined
    ? createChildProcessRunner(memberDir, onEvent, onEtcdLine)
    : createEnvFileRunner(memberDir, onEvent, etcdEnvFile)
  await withJoinContext(options, createRunner, async (context, runner) => {
    const run = runEtcd.bind(undefined, runner)
    if (checkOnly) await runPreflightOnce(context, await inspectEmptyMemberDir(context))
    else await startMember(context, { loadRestartPhases: async () => restartPhases, run })
  })
}

async function runEtcd (
  runner: StartingRunner, context: JoinContext, prepared: PreparedMember, budget: RetryBudget
): Promise<'done' | 'retry'> {
  const etcd = await runner.start(prepared)
  if (etcd === undefined) return 'done'
  const exit = await superviseEtcd(context, prepared, etcd) // Awaits promotion, then etcd's exit.
  return context.signal.aborted ? 'done' : recoverFromExit(context, prepared, exit, budget)
}
