/** Runs `lockkeeper run` in a terminal or a container. */
import type { JoinToken } from '../../api/tokens/join-token.ts'
import { runNode } from '../../cluster/node/node.ts'
import type { NodeOptions } from '../../cluster/node/node.ts'
import { JoinError } from '../../member/errors.ts'
import { runSuspendable } from './suspendable.ts'

interface NodeProcessOptions extends NodeOptions {
  /** Runs before each start of the node, with its files locked. It may return the token with which to join. */
  readonly prepare?: ((signal: AbortSignal) => Promise<JoinToken | undefined>) | undefined
}

/**
 * Like {@link runNode}, but stops the node for as long as `lockkeeper restore` needs its files.
 * @throws JoinError if another `run` is using the directory
 */
export async function runNodeProcess (options: NodeProcessOptions): Promise<void> {
  const { flags: { dataDir: nodeDir }, logger } = options
  const outcome = await runSuspendable(nodeDir, {
    signal: options.signal,
    async run (signal) {
      const token = await options.prepare?.(signal)
      await runNode({ ...options, ...token && { token: async () => token }, signal })
    },
    onSuspended () {
      logger.warn({ event: 'restoring' }, 'a restore or a CA rotation has stopped the node; it starts again afterward')
    }
  })
  if (outcome === 'ended') return
  throw new JoinError('DataDirLocked', `cannot lock ${nodeDir}: another \`lockkeeper run\` is using it`,
    { hint: 'Stop that one, or change --data-dir' })
}
