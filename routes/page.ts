/** GET /: the status page, without data. GET /page: the data as HTML, for those with a viewer's token. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { describeOutage } from '../src/admission/responses.ts'
import { requireRole } from '../src/http/auth.ts'
import type { AppDeps } from '../src/http/deps.ts'
import { createEventStreamHandler } from '../src/http/event-stream.ts'
import { renderSections, renderUnavailable } from '../src/server/page/sections.ts'
import { PAGE_HTML, PAGE_CSP } from '../src/server/page/shell.ts'

const routes: FastifyPluginAsyncTypebox<AppDeps> = async (app, { views, policy, tokens }) => {
  app.get('/', { schema: { hide: true } }, async (_request, reply) => reply
    .header('content-security-policy', PAGE_CSP)
    .type('text/html; charset=utf-8')
    .send(PAGE_HTML))

  const live = createEventStreamHandler(app, tokens, async () => {
    const view = await views.recent()
    return view === undefined ? renderUnavailable(describeOutage(views)) : renderSections(view, policy)
  })
  app.get('/page', {
    onRequest: requireRole('viewer', 'admin'),
    schema: { hide: true }
  }, async (request, reply) => live(request, reply))
}

export default routes
