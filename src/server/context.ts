import type { FastifyBaseLogger } from 'fastify'
import type { ServeFlags } from '../config/options.ts'
import type { Settings } from '../config/settings.ts'
import type { Metrics } from '../status/metrics.ts'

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

/** What the server's components receive once the backend is open. */
export interface StartupContext extends Lifecycle {
  readonly metrics: Metrics
  /** The host name or IP address to advertise. */
  readonly host: string
  /** Returns the cluster settings, overridden by `flags`. */
  readonly settings: () => Settings
}
