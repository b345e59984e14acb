import { setMaxListeners } from 'node:events'
import type { FastifyBaseLogger } from 'fastify'
import type { Metrics, MetricsRecorder } from '../api/status/metrics.ts'
import type { ServeFlags } from '../config/options.ts'
import type { Settings } from '../config/settings.ts'

/** The server's options, and the hooks that tie a component to its lifetime. */
export interface Lifecycle {
  readonly flags: ServeFlags
  readonly logger: FastifyBaseLogger
  /** Aborts if startup is canceled. */
  readonly startupSignal: AbortSignal
  /** Aborts when the server shuts down. */
  readonly shutdownSignal: AbortSignal
  /** Registers a cleanup function. At shutdown, cleanups run in reverse order of registration. */
  onClose: (cleanup: () => unknown) => void
}

/** What the services receive, in a server or in another application. */
export interface ServiceContext extends Pick<Lifecycle, 'logger' | 'shutdownSignal' | 'onClose'> {
  readonly metrics: MetricsRecorder
  /** Keeps what is known about the cluster across restarts. If undefined, that is kept only in memory. */
  readonly dataDir: string | undefined
}

/** What the server's components receive once the backend is open. */
export interface StartupContext extends Lifecycle, ServiceContext {
  readonly metrics: Metrics
  /** The host name or IP address to advertise. */
  readonly host: string
  /** Returns the cluster settings, overridden by `flags`. */
  readonly settings: () => Settings
}

/** Returns the hooks of a new lifetime, and the function that ends it. That function is idempotent. */
export function startLifetime (): Pick<Lifecycle, 'shutdownSignal' | 'onClose'> & { close: () => Promise<void> } {
  const shutdown = new AbortController()
  // Every background task listens, and a node has more than ten.
  setMaxListeners(0, shutdown.signal)
  const cleanups: Array<() => unknown> = []
  return {
    shutdownSignal: shutdown.signal,
    onClose: cleanup => { cleanups.push(cleanup) },
    async close () {
      shutdown.abort()
      for (const cleanup of cleanups.splice(0).reverse()) await cleanup()
    }
  }
}
