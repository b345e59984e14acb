/** /v1beta1/admission: admission status, join history, the event stream, and pausing. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { Pause } from '../src/admission/rules/types.ts'
import { AdmissionStatus, JoinHistory, PauseRequestBody, PauseStatus } from '../src/api/schemas.ts'
import { reportAdmission, reportJoins, reportMembers } from '../src/status/report.ts'
import { requireRole, requireToken } from '../src/plugins/auth.ts'
import type { AppDeps } from '../src/plugins/services.ts'
import { createEventStreamHandler } from '../src/plugins/event-stream.ts'
import { Problem, requireView } from '../src/plugins/problems.ts'
import { describeRoute, EventStream, NoContent } from '../src/plugins/route-schema.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { views, policy, protection, setPause, tokens }) => {
  const readRoles = ['viewer', 'admin'] as const
  const onRequest = requireRole(...readRoles)

  app.get('/v1beta1/admission', {
    onRequest,
    schema: describeRoute('Get the admission status', readRoles, { 200: AdmissionStatus })
  }, async () => reportAdmission(await requireView(views), policy(), protection()))

  app.get('/v1beta1/admission/history', {
    onRequest,
    schema: describeRoute('List past joins', readRoles, { 200: JoinHistory })
  }, async () => reportJoins(await requireView(views)))

  const streamEvents = createEventStreamHandler(app, tokens, async () => {
    const view = await views.recent()
    const unavailable = views.outage()?.detail ?? null
    if (view === undefined) return { unavailable }
    return {
      unavailable,
      members: reportMembers(view),
      admission: reportAdmission(view, policy(), protection()),
      history: reportJoins(view)
    }
  })
  app.get('/v1beta1/admission/events', {
    onRequest,
    schema: describeRoute('Stream changes to members, admission status and history', readRoles, { 200: EventStream })
  }, async (request, reply) => streamEvents(request, reply))

  app.put('/v1beta1/admission/pause', {
    onRequest: requireRole('admin'),
    schema: {
      ...describeRoute('Pause admission on all servers', ['admin'], { 200: PauseStatus }),
      body: PauseRequestBody
    }
  }, async request => {
    const pause: PauseStatus = {
      user: `token ${requireToken(request).id}`,
      reason: request.body?.reason ?? 'no reason given',
      since: new Date().toISOString()
    }
    await storePause(pause)
    return pause
  })

  app.delete('/v1beta1/admission/pause', {
    onRequest: requireRole('admin'),
    schema: describeRoute('Resume admission', ['admin'], { 204: NoContent })
  }, async (_request, reply) => {
    await storePause(undefined)
    return reply.status(204).send()
  })

  async function storePause (pause: Pause | undefined): Promise<void> {
    const result = await setPause(pause)
    if (result.ok) return
    throw new Problem('EtcdUnreachable', `etcd did not confirm the change: ${result.failure.message}. ` +
      'It may or may not have been applied, so retry the request')
  }
}

export default routes
