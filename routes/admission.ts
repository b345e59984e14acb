/** /v1beta1/admission: who is being let in, who waits, past joins, a live stream of all that, and the pause. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import type { Pause } from '../src/admission/rules/types.ts'
import { requireRole, requireToken } from '../src/http/auth.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { createEventStreamHandler } from '../src/http/event-stream.ts'
import { Problem, requireView } from '../src/http/problems.ts'
import { AdmissionStatus, JoinHistory, PauseStatus, PauseRequestBody } from '../src/api/schemas.ts'
import { describeRoute, EventStream, NoContent } from '../src/http/route-schema.ts'
import { reportAdmission, reportJoins, reportMembers } from '../src/diagnostics/status-report.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { views, policy, setPause, tokens }) => {
  const readers = ['viewer', 'admin'] as const
  const onRequest = requireRole(...readers)

  app.get('/v1beta1/admission', {
    onRequest,
    schema: describeRoute('Who is joining, who waits, and why', readers, { 200: AdmissionStatus })
  }, async () => reportAdmission(await requireView(views), policy))

  app.get('/v1beta1/admission/history', {
    onRequest,
    schema: describeRoute('How past joins ended', readers, { 200: JoinHistory })
  }, async () => reportJoins(await requireView(views)))

  const live = createEventStreamHandler(app, tokens, async () => {
    const view = await views.recent()
    // Why the other events may be outdated.
    const unavailable = views.outage()?.detail ?? null
    if (view === undefined) return { unavailable }
    return {
      unavailable,
      members: reportMembers(view),
      admission: reportAdmission(view, policy),
      history: reportJoins(view)
    }
  })
  app.get('/v1beta1/admission/events', {
    onRequest,
    schema: describeRoute('A live stream of members, admission and history', readers, { 200: EventStream })
  }, async (request, reply) => live(request, reply))

  app.put('/v1beta1/admission/pause', {
    onRequest: requireRole('admin'),
    schema: { ...describeRoute('Let nobody new in, on any server', ['admin'], { 200: PauseStatus }), body: PauseRequestBody }
  }, async request => {
    const pause: PauseStatus = {
      user: `token ${requireToken(request).id}`,
      reason: request.body?.reason ?? 'no reason given',
      since: new Date().toISOString()
    }
    await write(pause)
    return pause
  })

  app.delete('/v1beta1/admission/pause', {
    onRequest: requireRole('admin'),
    schema: describeRoute('Let controllers in again', ['admin'], { 204: NoContent })
  }, async (_request, reply) => {
    await write(undefined)
    return reply.status(204).send()
  })

  async function write (pause: Pause | undefined): Promise<void> {
    const written = await setPause(pause)
    if (written.ok) return
    throw new Problem('EtcdUnreachable', 'etcd did not confirm the change, so it may or may not be in effect; ' +
      `try again: ${written.failure.message}`)
  }
}

export default routes
