/** GET / serves the static status page. GET /page streams its content as HTML fragments, and requires a token. */
import type { FastifyPluginAsync } from 'fastify'
import { describeOutage } from '../src/admission/responses.ts'
import { createEventStreamHandler } from '../src/plugins/event-stream.ts'
import { PAGE_LIMIT } from '../src/plugins/rate-limit.ts'
import { renderSections, renderUnavailable } from '../src/status/page/sections.ts'
import { PAGE_CSP, PAGE_HTML } from '../src/status/page/shell.ts'

const routes: FastifyPluginAsync = async app => {
  const { views } = app.admission

  app.get('/', {
    config: { roles: 'public', rateLimit: PAGE_LIMIT },
    schema: { hide: true }
  }, async (_request, reply) => reply
    .header('content-security-policy', PAGE_CSP)
    .type('text/html; charset=utf-8')
    .send(PAGE_HTML))

  const streamSections = createEventStreamHandler(app, async () => {
    const view = await views.recent()
    if (view === undefined) return renderUnavailable(describeOutage(views))
    return renderSections(view, app.cluster.policy(), app.reportProtection?.(view))
  })
  app.get('/page', {
    config: { roles: ['viewer', 'admin'] },
    schema: { hide: true },
    // For HEAD, Fastify reads the stream to its end, which never comes.
    exposeHeadRoute: false
  }, streamSections)
}

export default routes
