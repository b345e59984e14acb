/** /v1beta1/admission/pause: pauses and resumes admission. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { createPause } from '../src/admission/state/pause.ts'
import { requireToken } from '../src/api/plugins/auth.ts'
import { throwIfBlocked } from '../src/api/plugins/problems.ts'
import { NoContent, PauseRequestBody, PauseStatus } from '../src/api/schemas/schemas.ts'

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
    const pause = createPause(`token ${requireToken(request).id}`, request.body?.reason)
    throwIfBlocked(await app.joinServices.admission.setPause(pause))
    return pause
  })

  app.delete('/v1beta1/admission/pause', {
    config: { roles: ['admin'] },
    schema: {
      operationId: 'resumeAdmission',
      tags: ['Admission'],
      summary: 'Resume admission',
      response: { 204: NoContent }
    }
  }, async (request, reply) => {
    throwIfBlocked(await app.joinServices.admission.setPause(undefined, `token ${requireToken(request).id}`))
    return reply.status(204).send()
  })
}

export default routes
