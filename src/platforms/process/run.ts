/** Runs `lockkeeper run` in a terminal or a container. */
import * as durable from '../../lib/durable.ts'
import { pollUntil } from '../../lib/poll.ts'
import { JoinError, UrgentStop } from '../../member/errors.ts'
import { runNode } from '../../node/node.ts'
import type { NodeOptions } from '../../node/node.ts'
import type { JoinToken } from '../../tokens/join-token.ts'
import { SUSPEND_POLL_MS, openNodeLocks, RUN_LOCK, SUSPEND_LOCK, tryUseNode } from './suspension.ts'
import type { NodeLocks } from './suspension.ts'

export interface NodeProcessOptions extends NodeOptions {
  /** Runs before each start of the node, with its files locked. It may return the token with which to join. */
  readonly prepare?: ((signal: AbortSignal) => Promise<JoinToken | undefined>) | undefined
}

/**
 * Like {@link runNode}, but stops the node for as long as `lockkeeper restore` needs its files.
 * @throws JoinError if another `run` is using the directory
 */
export async function runNodeProcess (options: NodeProcessOptions): Promise<void> {
  const { flags: { dataDir: nodeDir }, signal } = options
  await durable.mkdir(nodeDir, 0o700)
  const locks = openNodeLocks(nodeDir)
  const unlock = await locks.tryLock(RUN_LOCK)
  if (unlock === undefined) {
    throw new JoinError('DataDirLocked', `cannot lock ${nodeDir}: another \`lockkeeper run\` is using it`,
      { hint: 'Stop that one, or change --data-dir' })
  }
  try {
    while (!signal.aborted) {
      if (await runUntilSuspended(locks, options) === 'ended') return
      await waitForRestore(locks, options)
    }
  } finally {
    unlock()
  }
}

async function runUntilSuspended (locks: NodeLocks, options: NodeProcessOptions): Promise<'suspended' | 'ended'> {
  const suspended = new AbortController()
  const release = await tryUseNode(locks, () => { suspended.abort(new UrgentStop()) })
  if (release === undefined) return 'suspended'
  try {
    const signal = AbortSignal.any([options.signal, suspended.signal])
    const token = await options.prepare?.(signal)
    await runNode({ ...options, ...token && { token: async () => token }, signal })
  } catch (error) {
    if (!suspended.signal.aborted) throw error
  } finally {
    release()
  }
  return suspended.signal.aborted ? 'suspended' : 'ended'
}

async function waitForRestore (locks: NodeLocks, { logger, signal }: NodeOptions): Promise<void> {
  logger.warn({ event: 'restoring' }, 'a restore or a CA rotation has stopped the node; it starts again afterward')
  const { clock } = locks
  await clock.sleep(SUSPEND_POLL_MS, signal)
  await pollUntil(async () => !await locks.isLocked(SUSPEND_LOCK), { intervalMs: SUSPEND_POLL_MS, signal, clock })
}
