/** Runs the join API in the process that also supervises its member. */
import type { FastifyBaseLogger } from 'fastify'
import type { ServeFlags } from '../../config/options.ts'
import { systemClock } from '../../lib/clock.ts'
import { errorMessage } from '../../lib/errors.ts'
import { retryUntilOk, waitAtMost } from '../../lib/poll.ts'
import type { Platform } from '../../member/platform.ts'
import { hasCaKeys } from '../../pki/trust/layout.ts'
import type { Backend } from '../../server/backend.ts'
import type { Lifecycle } from '../../server/context.ts'
import { startReloadingServer } from '../../server/reload.ts'
import type { RunningServer } from '../../server/start.ts'
import { openMemberBackend } from './backend.ts'

const RETRY_MS = 5_000
const STOP_TIMEOUT_MS = 1_000

export interface NodeServerOptions {
  readonly platform: Platform
  readonly flags: ServeFlags
  readonly logger: FastifyBaseLogger
  readonly onServerStarted?: (server: RunningServer) => Promise<void>
}

/** A node's server. It starts at most once, and never after it has been stopped. */
export class NodeServer {
  readonly #options: NodeServerOptions
  readonly #stopped = new AbortController()
  #server: Promise<RunningServer | undefined> | undefined

  constructor (options: NodeServerOptions) {
    this.#options = options
  }

  /** Starts the server in the background, if the member has the CA keys. Idempotent. */
  start (): void {
    if (this.#stopped.signal.aborted) return
    if (!hasCaKeys(this.#options.platform.memberDir)) return
    this.#server ??= this.#keepStarting()
  }

  /** Calls {@link start} after a delay. */
  startAfter (delayMs: number): void {
    void systemClock.sleep(delayMs, this.#stopped.signal).then(() => { this.start() })
  }

  /** Stops the server. Waits only briefly, because without a leader it may still be starting. Idempotent. */
  async stop (): Promise<void> {
    this.#stopped.abort()
    const closed = this.#server?.then(async running => running?.close()).catch(() => undefined)
    await waitAtMost(STOP_TIMEOUT_MS, closed)
  }

  /** Retries until the server runs, or has been stopped. */
  async #keepStarting (): Promise<RunningServer | undefined> {
    const { logger, onServerStarted } = this.#options
    const { signal } = this.#stopped
    const { server } = await retryUntilOk(async () => this.#tryStart(), { intervalMs: RETRY_MS, signal })
    if (server === undefined) return undefined
    await onServerStarted?.(server)
    logger.info({ event: 'ready', url: server.url }, 'server started')
    return server
  }

  async #tryStart (): Promise<{ readonly ok: boolean, readonly server?: RunningServer }> {
    const { platform, logger } = this.#options
    const { signal } = this.#stopped
    const flags = { ...this.#options.flags, memberDir: platform.memberDir.path }
    const openBackend = async (lifecycle: Lifecycle): Promise<Backend> => openMemberBackend(lifecycle, () => platform)
    try {
      return { ok: true, server: await startReloadingServer({ flags, logger, startupSignal: signal, openBackend }) }
    } catch (error) {
      if (!signal.aborted) logger.error({ event: 'server-failed' }, `cannot start the server: ${errorMessage(error)}`)
      return { ok: false }
    }
  }
}
