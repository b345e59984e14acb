import type { FastifyBaseLogger } from 'fastify'
import { JOIN_STEPS } from '../admission/ports.ts'
import type { JoinJournal } from '../admission/ports.ts'
import { hexId } from '../admission/rules/types.ts'
import type { Metrics } from './metrics.ts'

/** What the admission core tells, in the log and as numbers. */
export function createJournal (logger: FastifyBaseLogger, metrics: Metrics): JoinJournal {
  return {
    info: (fields, message) => { logger.info(fields, message) },
    warn: (fields, message) => { logger.warn(fields, message) },
    step (step, { member, ...about }) {
      metrics.step(step, about.tookMs)
      const level = step === 'evicted' || step === 'replaced' ? 'warn' : 'info'
      logger[level]({ step, member: hexId(member), ...about }, JOIN_STEPS[step])
    }
  }
}
