/**
 * Restores the node of `lockkeeper run`. If that command is running, it stops the node for the restore, and then starts
 * the restored one. Otherwise the restore runs the node itself, for as long as it takes to verify the outcome.
 */
import { runNode } from '../../cluster/node/node.ts'
import { applyStep } from '../../cluster/plan/transaction.ts'
import type { Step, Transaction } from '../../cluster/plan/transaction.ts'
import { waitUntil } from '../../cluster/plan/wait.ts'
import { RERUN_HINT } from '../../cluster/restore/finish.ts'
import { PLAIN_HOST } from '../../cluster/restore/host.ts'
import type { RestoreHost } from '../../cluster/restore/host.ts'
import type { NodeFlags } from '../../config/options.ts'
import { formatFlags } from '../../etcd/flags.ts'
import { isLocked } from '../../lib/directory-lock.ts'
import { LockkeeperError, UsageError } from '../../lib/errors.ts'
import { createLogger } from '../../lib/logger.ts'
import type { Result } from '../../lib/result.ts'
import { JoinError } from '../../member/errors.ts'
import { parseExtraFlags } from '../../member/etcd/config.ts'
import { checkVoter } from '../../member/etcd/local-status.ts'
import { stopOrphan } from '../../member/etcd/spawn.ts'
import type { Platform } from '../../member/platform.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { readEnvFile } from '../../member/state/env-file.ts'
import { isMemberDirReserved } from '../../member/state/member-file.ts'
import { hasWal } from '../../member/storage/data-dir.ts'
import { checkListenAddress } from '../../server/address.ts'
import { RUN_LOCK, Suspension } from './suspension.ts'
import { findTools } from './tools.ts'

interface ProcessHostOptions {
  readonly platform: Platform
  /** The options of `lockkeeper run`. */
  readonly flags: NodeFlags
  /** The command line that starts the node. */
  readonly runCommand: string
}

interface ProcessNode extends ProcessHostOptions {
  readonly suspension: Suspension
}

/** Returns a directory of `lockkeeper run` as the host of a restore. This process must run as its owner. */
export function openProcessHost (options: ProcessHostOptions): RestoreHost {
  const { platform, flags, runCommand } = options
  const { memberDir } = platform
  const nodeDir = flags.dataDir
  const node = { ...options, suspension: new Suspension(nodeDir) }
  return {
    ...platform,
    ...PLAIN_HOST,
    flags,
    etcdFlags: flags.etcdFlags,
    spoolDir: nodeDir,
    wording: {
      destination: `Put the node in ${nodeDir}, for \`lockkeeper run\`. Install no services.`,
      restart: 'starting `lockkeeper run`',
      endDrill: `stop \`lockkeeper run\` if it is running, and delete ${nodeDir}`
    },
    check: async () => checkNodeDir(node),
    hasMember: async () => isMemberDirReserved(memberDir) || hasWal(memberDir.findEtcdDir()),
    isStopped: async () => !await isRunAlive(node),
    planTools: findTools,
    planStop: async () => [stopStep(node)],
    async start ({ clusterId }, transaction) {
      transaction.onEvent({ kind: 'step', phase: 'verify', message: 'wait until the member serves' })
      if (await isRunAlive(node)) {
        await handBackToRun(node, transaction)
        return { summarize: async () => `\`lockkeeper run\` serves cluster ${clusterId}.` }
      }
      await runUntilFinished(node, transaction)
      const summary = `Cluster ${clusterId} has served, and is stopped now. Start it with \`${runCommand}\`; ` +
        'until then, old members that return are not fenced.'
      return { summarize: async () => summary }
    }
  }
}

async function isRunAlive ({ flags }: ProcessNode): Promise<boolean> {
  return isLocked(flags.dataDir, RUN_LOCK)
}

async function checkNodeDir (node: ProcessNode): Promise<void> {
  const { platform, flags } = node
  if (isMemberDirReserved(new MemberDir(flags.dataDir))) {
    throw new UsageError(`cannot restore into ${flags.dataDir}: it is a member's directory`,
      { hint: 'Use the --data-dir of `lockkeeper run`, which has the member in a subdirectory' })
  }
  if (await isRunAlive(node)) return
  await requireMemberUnused(platform)
  await checkListenAddress(flags)
}

/** `lockkeeper join` can run the same member, and knows nothing of the suspension. */
async function requireMemberUnused ({ memberDir }: Platform): Promise<void> {
  if (!await isLocked(memberDir.path)) return
  throw new JoinError('DataDirLocked', `another \`lockkeeper\` command is using ${memberDir.path}`,
    { hint: 'Stop it first' })
}

function stopStep ({ platform, suspension }: ProcessNode): Step {
  const { memberDir } = platform
  return applyStep('stop the member', async ({ onRollback, signal }) => {
    onRollback('let the member start again', async () => { suspension.release() })
    await suspension.take(signal)
    await requireMemberUnused(platform)
    await stopOrphan(memberDir.pidFile, memberDir.findEtcdDir())
  })
}

/** `run` may have other flags than this command. It records them once its member has a leader. */
async function checkServing ({ platform, flags }: ProcessNode): Promise<Result> {
  const running = await readEnvFile(platform.memberDir.lastGoodFile)
  if (running === undefined) return checkVoter(platform, parseExtraFlags(flags.etcdFlags))
  return checkVoter(platform, { args: formatFlags(running), values: running })
}

async function handBackToRun (node: ProcessNode, transaction: Transaction): Promise<void> {
  node.suspension.release()
  await waitUntil(async () => {
    if (await isRunAlive(node)) return checkServing(node)
    throw new LockkeeperError('`lockkeeper run` has exited. Its output says why', { code: 'EtcdExited' })
  }, transaction)
}

/** Starts the node in this process, and waits until it serves. It stops when the restore ends, in success or not. */
async function runUntilFinished (node: ProcessNode, transaction: Transaction): Promise<void> {
  // A resumed restore has had no step that stops the member.
  await node.suspension.take(transaction.signal)
  const running = startNode(node)
  transaction.onCommit(async () => {
    transaction.onEvent({ kind: 'step', phase: 'apply', message: 'stop the node' })
    await running.stop()
    node.suspension.release()
  })
  // After a failure, only the cleanups from before a checkpoint run.
  transaction.checkpoint(RERUN_HINT)
  await waitUntil(async () => {
    const server = running.checkServer()
    const member = await checkServing(node)
    return member.ok ? server : member
  }, transaction)
}

interface RunningNode {
  /** Throws if the node has ended. */
  readonly checkServer: () => Result
  readonly stop: () => Promise<void>
}

/** The join API runs too, because it receives the notice of a concurrent restore. */
function startNode ({ platform, flags }: ProcessNode): RunningNode {
  const stop = new AbortController()
  const ended = new AbortController()
  let hasServer = false
  const exited = runNode({
    platform,
    flags,
    logger: createLogger('error', undefined),
    signal: stop.signal,
    token: async () => { throw new JoinError('RestoreIncomplete', 'the restored member has no data') },
    onEtcdLine: () => undefined,
    onServerStarted: async () => { hasServer = true }
  }).then(
    () => { ended.abort(new LockkeeperError('the member has left its cluster', { code: 'EtcdExited' })) },
    (error: unknown) => { ended.abort(error) }
  )
  return {
    checkServer () {
      ended.signal.throwIfAborted()
      return hasServer ? { ok: true } : { ok: false, message: 'the join API has not started' }
    },
    async stop () {
      stop.abort()
      await exited
    }
  }
}
