/** Restarts a server within its process when its CAs change, because every component has loaded them. */
import { errorMessage } from '../lib/errors.ts'
import { poll } from '../lib/poll.ts'
import { startServer } from './start.ts'
import type { RunningServer, ServerOptions } from './start.ts'

const RETRY_MS = 2_000

/** Like {@link startServer}, but replaces the server whenever its backend reports other CAs. */
export async function startReloadingServer (options: ServerOptions): Promise<RunningServer> {
  const { logger } = options
  const first = await startServer(options)
  if (first.casChanged === undefined) return first
  const closed = new AbortController()
  let current: Promise<RunningServer | undefined> = Promise.resolve(first)

  async function replace (previous: RunningServer): Promise<RunningServer | undefined> {
    logger.info({ event: 'reloading' }, 'restarting the server for a rotation of the CAs')
    await previous.close()
    const tryStart = async (): Promise<RunningServer | undefined> => startServer(options).catch((error: unknown) => {
      logger.error({ event: 'server-failed' }, `cannot start the server: ${errorMessage(error)}`)
      return undefined
    })
    return poll(tryStart, server => server !== undefined, { intervalMs: RETRY_MS, signal: closed.signal })
  }

  /** Settles like the `memberChanged` of the last server. */
  async function follow (server: RunningServer | undefined): Promise<void> {
    await Promise.race([server?.memberChanged, server?.casChanged])
    if (server === undefined || closed.signal.aborted) return
    current = replace(server)
    return follow(await current)
  }

  const memberChanged = follow(first)
  memberChanged.catch(() => undefined) // Not every caller awaits it.
  return {
    ...first,
    memberChanged,
    async close () {
      closed.abort()
      await (await current)?.close()
    }
  }
}
