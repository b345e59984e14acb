/** Runs the start pipeline with a runner that starts etcd, for a command or for a program. */
import { checkServiceEnvironment } from '../etcd/config.ts'
import { MemberDir } from '../state/directory.ts'
import type { JoinContext, JoinOptions } from './context.ts'
import { inspectEmptyMemberDir } from './phases/inspect.ts'
import { runPreflightOnce } from './phases/preflight.ts'
import { startMember, withJoinContext } from './pipeline.ts'
import type { ClientPhasesLoader } from './pipeline.ts'
import type { RetryBudget } from './retry.ts'
import { createChildProcessRunner } from './runners/child-process.ts'
import { createEnvFileRunner } from './runners/env-file.ts'
import type { PreparedMember, StartingRunner } from './runners/runner.ts'

/** Implements `joinCluster`, which describes the outcome. */
export async function runJoin (options: JoinOptions, loadClientPhases: ClientPhasesLoader): Promise<void> {
  const { etcdEnvFile, onEtcdLine, onEvent, checkOnly = false } = options
  if (etcdEnvFile !== undefined) checkServiceEnvironment()
  const createRunner = (memberDir: MemberDir): StartingRunner => etcdEnvFile === undefined
    ? createChildProcessRunner(memberDir, onEvent, onEtcdLine)
    : createEnvFileRunner(memberDir, onEvent, etcdEnvFile)
  await withJoinContext(options, createRunner, async (context, runner) => {
    const run = runEtcd.bind(undefined, runner, loadClientPhases)
    if (checkOnly) await runPreflightOnce(context, await inspectEmptyMemberDir(context))
    else await startMember(context, { loadClientPhases, run })
  })
}

async function runEtcd (
  runner: StartingRunner, loadClientPhases: ClientPhasesLoader, context: JoinContext, prepared: PreparedMember,
  budget: RetryBudget
): Promise<'done' | 'retry'> {
  const etcd = await runner.start(prepared)
  if (etcd === undefined) return 'done'
  // A new member loads these while its etcd starts, so that the queue does not wait for that.
  const { recoverFromExit, superviseEtcd } = await loadClientPhases().catch(async (error: unknown) => {
    etcd.client.close()
    etcd.terminate()
    await etcd.exited
    throw error
  })
  const exit = await superviseEtcd(context, prepared, etcd) // Awaits promotion, then etcd's exit.
  return context.signal.aborted ? 'done' : recoverFromExit(context, prepared, exit, budget)
}
