/** What each part of a server is given when it is started. */
import type { FastifyBaseLogger } from 'fastify'
import type { AdmissionLogger } from '../admission/ports.ts'
import type { ServeFlags } from '../config/options.ts'
import type { Metrics } from './metrics.ts'

export interface StartupContext {
  readonly flags: ServeFlags
  readonly logger: FastifyBaseLogger
  readonly admissionLogger: AdmissionLogger
  readonly metrics: Metrics
  /** Where others reach this host. */
  readonly host: string
  /** Aborts when the server is to end before it has started. */
  readonly signal: AbortSignal
  /** Aborts when the server closes. */
  readonly closing: AbortSignal
  /** What is to be done when the server closes; what was started last is closed first. */
  onClose: (close: () => unknown) => void
}
