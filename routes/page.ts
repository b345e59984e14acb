/** GET / serves the static status page. GET /page streams its content as HTML fragments, and requires a token. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { describeOutage } from '../src/admission/responses.ts'
import { requireRole } from '../src/plugins/auth.ts'
import type { AppDeps } from '../src/plugins/services.ts'
import { createEventStreamHandler } from '../src/plugins/event-stream.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { page, policy, protection, tokens, views }) => {
  app.get('/', { schema: { hide: true } }, async (_request, reply) => reply
    .header('content-security-policy', page.contentSecurityPolicy)
    .type('text/html; charset=utf-8')
    .send(page.html))

  const streamSections = createEventStreamHandler(app, tokens, async () => {
    const view = await views.recent()
    if (view === undefined) return page.renderUnavailable(describeOutage(views))
    return page.renderSections(view, policy(), protection())
  })
  app.get('/page', {
    onRequest: requireRole('viewer', 'admin'),
    schema: { hide: true }
  }, async (request, reply) => streamSections(request, reply))
}

export default routes
