import type { FastifyBaseLogger } from 'fastify'
import { JOIN_STEPS } from '../admission/ports.ts'
import type { AdmissionLogger } from '../admission/ports.ts'
import type { MetricsRecorder } from '../api/status/metrics.ts'
import { hexId } from '../lib/etcd.ts'

/** Creates the logger for the admission core, which also records each join step in the metrics. */
export function createAdmissionLogger (logger: FastifyBaseLogger, metrics: MetricsRecorder): AdmissionLogger {
  return {
    info: (fields, message) => { logger.info(fields, message) },
    warn: (fields, message) => { logger.warn(fields, message) },
    step (step, { member, message: detail, ...fields }) {
      metrics.recordJoinStep(step, fields.durationMs)
      const level = step === 'evicted' || step === 'replaced' || step === 'pruned' ? 'warn' : 'info'
      logger[level]({ step, member: hexId(member), ...fields, detail }, JOIN_STEPS[step])
    }
  }
}
