/**
 * Monitors the k0s controllers for the status page, the metrics, the log and the other server replicas. Blocks
 * admission if the local controller has bootstrapped again.
 */
import type { FastifyInstance, FastifyPluginAsync } from 'fastify'
import fp from 'fastify-plugin'
import { Gauge } from 'prom-client'
import type { Registry } from 'prom-client'
import type { ClusterView } from '../../admission/rules/types.ts'
import { followViews } from '../../admission/view.ts'
import { Problem } from '../../api/plugins/problems.ts'
import { PROTECTION_STATES } from '../../api/schemas/schemas.ts'
import type { ProtectionStatus } from '../../api/schemas/schemas.ts'
import { errorMessage } from '../../lib/errors.ts'
import type { Logger } from '../../lib/logger.ts'
import type { Backend } from '../backend.ts'
import type { K0sAttachment } from '../server-file.ts'
import { createAnnouncer, readControllerAddresses } from './announce.ts'
import { describeAttachment } from './attachment.ts'
import type { AttachmentFlags } from './attachment.ts'
import { readK0sConfig } from './config.ts'
import { createDataRoute } from './data-route.ts'
import { readIdentity } from './identity.ts'
import type { ClusterIdentity } from './identity.ts'
import { findLocalMember } from './local-member.ts'
import { diagnoseProtection, formatProtection, REBOOTSTRAPPED_DETAIL, reportProtection } from './protection.ts'
import { readRecordedUid, recordUid } from './record.ts'
import { surveyControllers } from './survey.ts'
import { isLocalVoterServing, trackVoter } from './voter.ts'

/** A survey parses YAML and may open TLS connections, which is a large share of an idle server's work. */
const SURVEY_INTERVAL_MS = 30_000
/** Applies while the local controller has a problem, so that the other controllers learn of its repair sooner. */
const RECHECK_INTERVAL_MS = 10_000

/** Extends the backend of a server with --k0s. */
export async function attachToK0s (backend: Backend, k0sDir: string, flags: AttachmentFlags): Promise<Backend> {
  const config = await readK0sConfig(k0sDir)
  const attachment = describeAttachment(config, flags)
  const plugins = [...backend.plugins, createMonitor(attachment), createDataRoute(config, attachment.recordDir)]
  return { ...backend, k0s: attachment, plugins }
}

/** Returns a plugin that surveys the controllers periodically and after membership changes. */
function createMonitor (attachment: K0sAttachment): FastifyPluginAsync {
  return fp(async app => {
    const { views, publishReport } = app.joinServices.admission
    const logChange = createChangeLogger(app.log)
    /** The result of the last survey, if it succeeded. */
    let latest: ProtectionStatus | undefined
    let isSurveying = false
    let dueAtMs = 0
    let lastInputs = ''

    async function surveyIfDue (): Promise<void> {
      const view = views.latest()
      const roles = view?.members.map(({ id, isLearner }) => [id, isLearner])
      const inputs = JSON.stringify([roles, view?.replicas, isLocalVoterServing(view)])
      if (isSurveying || (inputs === lastInputs && performance.now() < dueAtMs)) return
      isSurveying = true
      lastInputs = inputs
      // This comes first, because etcd serves well before Kubernetes does.
      await trackVoter(attachment, views).catch((error: unknown) => {
        app.log.warn({ event: 'voter-unrecorded', detail: errorMessage(error) }, 'cannot record this voter')
      })
      try {
        const identity = await trackIdentity(app, attachment)
        latest = await surveyControllers(attachment, view, { isServerRunning: true, identity: identity.kind })
        logChange(latest, view)
      } catch (error) {
        latest = undefined
        app.log.warn({ event: 'protection-unknown', detail: errorMessage(error) }, 'cannot check the k0s controllers')
      }
      const protection = latest?.controllers[0]?.reason
      dueAtMs = performance.now() + (protection === 'Verified' ? SURVEY_INTERVAL_MS : RECHECK_INTERVAL_MS)
      const memberId = view && findLocalMember(view)?.id
      await publishReport({ memberId, protection })
      isSurveying = false
    }

    app.decorate('reportProtection', (view: ClusterView) => latest && reportProtection(latest, view))
    app.decorate('confirmCluster', async () => confirmCluster(app, attachment))
    registerProtectionMetric(app.metrics.registry, () => latest)
    app.addHook('onListen', async () => {
      views.onRefresh(() => { void surveyIfDue() })
      void surveyIfDue()
      followViews(views, createAnnouncer({ listAddresses: async () => readControllerAddresses(attachment.kubeconfig) }))
    })
  }, { name: 'k0s-monitor' })
}

/** Identifies the controller's cluster, and records it unless the controller has bootstrapped again. */
async function trackIdentity (app: FastifyInstance, attachment: K0sAttachment): Promise<ClusterIdentity> {
  const { views } = app.joinServices.admission
  const identity = await readIdentity(attachment, async () => views.refresh())
  if (identity.kind !== 'new') return identity
  try {
    await recordUid(attachment.recordDir, identity.uid)
  } catch (error) {
    // The survey must continue, so that the other controllers learn of the problem.
    app.log.warn({ event: 'cluster-unrecorded', detail: errorMessage(error) }, 'cannot record the cluster')
    return identity
  }
  app.log.info({ event: 'cluster-recorded', uid: identity.uid }, 'recorded the cluster of this controller')
  return { kind: 'confirmed' }
}

/**
 * Checks the cluster before each admission. The last survey is not enough: a new etcd serves before the next survey,
 * and tokens of the previous cluster may still be cached.
 * @throws Problem
 */
async function confirmCluster (app: FastifyInstance, attachment: K0sAttachment): Promise<void> {
  const hasKnownCluster = await readRecordedUid(attachment.recordDir) !== undefined
  if (!hasKnownCluster) return
  const identity = await readIdentity(attachment, async () => app.joinServices.admission.views.refresh())
  if (identity.kind === 'rebootstrapped') throw new Problem('ClusterUnconfirmed', REBOOTSTRAPPED_DETAIL)
  if (identity.kind === 'unknown') throw new Problem('ClusterUnconfirmed', identity.message)
}

/** Registers the gauge of k0s controllers, which is omitted while their state is unknown. */
export function registerProtectionMetric (registry: Registry, getStatus: () => ProtectionStatus | undefined): void {
  new Gauge({
    name: 'lockkeeper_k0s_controllers',
    help: `Number of k0s controllers, by state: ${PROTECTION_STATES.join(', ')}`,
    labelNames: ['state'],
    registers: [registry],
    collect () {
      this.reset()
      const status = getStatus()
      if (status === undefined) return
      for (const state of PROTECTION_STATES) this.set({ state }, 0)
      for (const { state } of status.controllers) this.inc({ state })
    }
  })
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
