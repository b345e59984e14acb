/** /v1beta1/admission: the admission status and the history. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { Problem, requireView } from '../src/api/plugins/problems.ts'
import { AdmissionStatus, JoinHistory } from '../src/api/schemas/schemas.ts'
import { readHistory, reportEvent } from '../src/api/status/history.ts'
import { reportAdmission, reportJoins } from '../src/api/status/report.ts'
import { systemClock } from '../src/lib/clock.ts'
import { coalesceReads } from '../src/lib/coalesce.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { admission: { views }, cluster: { store } } = app.joinServices
  // One read at a time, however many callers there are.
  const readEvents = coalesceReads(async () => readHistory(store, views.latest()?.members ?? []), 0, systemClock)

  app.get('/v1beta1/admission', {
    config: { roles: ['viewer', 'admin'], rateLimit: false },
    schema: {
      operationId: 'getAdmissionStatus',
      tags: ['Admission'],
      summary: 'Get the admission status',
      response: { 200: AdmissionStatus }
    }
  }, async () => {
    const view = await requireView(views)
    return reportAdmission(view, app.joinServices.cluster.policy(), app.reportProtection?.(view))
  })

  app.get('/v1beta1/admission/history', {
    config: { roles: ['viewer', 'admin'], rateLimit: false },
    schema: {
      operationId: 'listJoins',
      tags: ['Admission'],
      summary: 'List past joins, and who has changed the cluster',
      response: { 200: JoinHistory }
    }
  }, async () => {
    const view = await requireView(views)
    const events = await readEvents()
    if (!events.ok) throw new Problem('EtcdUnreachable', `cannot read the history: ${events.failure.message}`)
    return { ...reportJoins(view), events: events.value.map(reportEvent) }
  })
}

export default routes
