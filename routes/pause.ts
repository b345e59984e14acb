/** /v1beta1/admission/pause: pauses and resumes admission. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { Pause } from '../src/admission/rules/types.ts'
import type { AdmissionService } from '../src/admission/start.ts'
import { NoContent, PauseRequestBody, PauseStatus } from '../src/api/schemas.ts'
import { requireToken } from '../src/plugins/auth.ts'
import { Problem } from '../src/plugins/problems.ts'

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
    const pause: PauseStatus = {
      user: `token ${requireToken(request).id}`,
      reason: request.body?.reason ?? 'no reason given',
      since: new Date().toISOString()
    }
    await storePause(app.joinServices.admission, pause)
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
  }, async (_request, reply) => {
    await storePause(app.joinServices.admission, undefined)
    return reply.status(204).send()
  })
}

async function storePause ({ setPause, views }: AdmissionService, pause: Pause | undefined): Promise<void> {
  const result = await setPause(pause)
  if (!result.ok) {
    throw new Problem('EtcdUnreachable', `etcd did not confirm the change: ${result.failure.message}. ` +
      'It may or may not have been applied, so retry the request')
  }
  // Otherwise the caller's next request could be answered from a view that predates the change.
  await views.refresh()
}

export default routes
