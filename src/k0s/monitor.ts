/** Monitors the k0s controllers for the status page, the metrics, the log and the other server replicas. */
import type { ClusterView } from '../admission/rules/types.ts'
import type { AdmissionService } from '../admission/start.ts'
import type { ProtectionStatus } from '../api/schemas.ts'
import type { ServeFlags } from '../config/options.ts'
import { findLocalMember, surveyControllers } from './survey.ts'
import { diagnoseProtection, formatProtection } from './protection.ts'
import type { K0sAttachment } from './protection.ts'
import { readK0sConfig } from './config.ts'
import { errorMessage } from '../lib/errors.ts'
import type { Logger } from '../lib/logger.ts'
import type { StartupContext } from '../server/context.ts'

/** A survey parses YAML and may open TLS connections, which is a large share of an idle server's work. */
const SURVEY_INTERVAL_MS = 30_000
/** Applies while the local controller has a problem, so that the other controllers learn of its repair sooner. */
const RECHECK_INTERVAL_MS = 10_000

export interface ProtectionMonitor {
  /** Surveys the controllers periodically and after membership changes, until the admission service closes. */
  start: (attachment: K0sAttachment) => void
  /** Returns the result of the last survey, if it succeeded. */
  latest: () => ProtectionStatus | undefined
}

/** Returns the server's startup settings, which surveys check against k0s's configuration. Undefined without --k0s. */
export async function readAttachment ({ k0s, listen }: ServeFlags, port: number): Promise<K0sAttachment | undefined> {
  if (k0s === undefined) return undefined
  const { dataDir, apiPort } = await readK0sConfig(k0s)
  return { dataDir, apiPort, listen: { host: listen.host, port } }
}

/** Creates a monitor. Start it once the server is listening. */
export function createProtectionMonitor (
  { logger, metrics }: StartupContext, admission: AdmissionService
): ProtectionMonitor {
  const { views } = admission
  const logChange = createChangeLogger(logger)
  let latest: ProtectionStatus | undefined
  let isSurveying = false
  let dueAtMs = 0
  let lastInputs = ''

  async function surveyIfDue (attachment: K0sAttachment): Promise<void> {
    const view = views.latest()
    const inputs = JSON.stringify([view?.members.map(({ id, isLearner }) => [id, isLearner]), view?.replicas])
    if (isSurveying || (inputs === lastInputs && performance.now() < dueAtMs)) return
    isSurveying = true
    lastInputs = inputs
    try {
      latest = await surveyControllers(attachment, view, { isServerRunning: true })
      logChange(latest, view)
    } catch (error) {
      latest = undefined
      logger.warn({ event: 'protection-unknown', detail: errorMessage(error) }, 'cannot check the k0s controllers')
    }
    metrics.recordProtection(latest)
    const protection = latest?.controllers[0]?.reason
    dueAtMs = performance.now() + (protection === 'Verified' ? SURVEY_INTERVAL_MS : RECHECK_INTERVAL_MS)
    const memberId = view && findLocalMember(view)?.id
    await admission.publishReport({ memberId, protection })
    isSurveying = false
  }

  return {
    start (attachment) {
      views.onRefresh(() => { void surveyIfDue(attachment) })
      void surveyIfDue(attachment)
    },
    latest: () => latest
  }
}

function createChangeLogger (logger: Logger): (protection: ProtectionStatus, view: ClusterView | undefined) => void {
  let previous = ''
  return (protection, view) => {
    // Without a view, the survey covers only the local controller, so its count would mislead.
    if (view === undefined || JSON.stringify(protection) === previous) return
    previous = JSON.stringify(protection)
    logger.info({ event: 'protection-changed' }, formatProtection(protection).toLowerCase())
    for (const { severity, message: detail, remediation } of diagnoseProtection(protection, view)) {
      if (severity === 'error') logger.warn({ event: 'unprotected', detail, remediation }, 'protection check failed')
    }
  }
}
