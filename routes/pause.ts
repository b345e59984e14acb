/** /v1beta1/admission/pause: pauses and resumes admission. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { NoContent, PauseRequestBody, PauseStatus } from '../src/api/schemas.ts'
import { requireToken } from '../src/plugins/auth.ts'
import { pauseAdmission, resumeAdmission } from '../src/plugins/pause.ts'

const routes: FastifyPluginAsyncTypebox = async app => {
  app.put('/v1beta1/admission/pause', {
    config: { roles: ['admin'] },
    schema: {
      operationId: 'pauseAdmission',
      tags: ['Admission'],
      summary: 'Pause admission on all servers',
      body: PauseRequestBody,
      response: { 200: PauseStatus },
      examples: { request: { 'With a reason': { reason: 'upgrading etcd' } } }
    }
  }, async request => {
    return pauseAdmission(app.joinServices.admission, `token ${requireToken(request).id}`, request.body?.reason)
  })

  app.delete('/v1beta1/admission/pause', {
    config: { roles: ['admin'] },
    schema: {
      operationId: 'resumeAdmission',
      tags: ['Admission'],
      summary: 'Resume admission',
      response: { 204: NoContent }
    }
  }, async (_request, reply) => {
    await resumeAdmission(app.joinServices.admission)
    return reply.status(204).send()
  })
}

export default routes
