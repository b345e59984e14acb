/** /v1beta1/admission: the admission status and the join history. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { requireView } from '../src/api/plugins/problems.ts'
import { AdmissionStatus, JoinHistory } from '../src/api/schemas/schemas.ts'
import { reportAdmission, reportJoins } from '../src/api/status/report.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  const { views } = app.joinServices.admission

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
      summary: 'List past joins',
      response: { 200: JoinHistory }
    }
  }, async () => reportJoins(await requireView(views)))
}

export default routes
