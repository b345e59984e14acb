import type { FastifyBaseLogger } from 'fastify'
import { JOIN_STEPS } from '../admission/ports.ts'
import type { AdmissionLogger } from '../admission/ports.ts'
import { hexId } from '../admission/rules/types.ts'
import type { Metrics } from './metrics.ts'

/** What the admission core tells, in the log and as numbers. */
export function createAdmissionLogger (logger: FastifyBaseLogger, metrics: Metrics): AdmissionLogger {
  return {
    info: (fields, message) => { logger.info(fields, message) },
    warn: (fields, message) => { logger.warn(fields, message) },
    step (step, { member, ...about }) {
      metrics.recordJoinStep(step, about.durationMs)
      const level = step === 'evicted' || step === 'replaced' ? 'warn' : 'info'
      logger[level]({ step, member: hexId(member), ...about }, JOIN_STEPS[step])
    }
  }
}
