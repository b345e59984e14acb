/** GET / serves the static status page. GET /page streams its content as HTML fragments, and requires a token. */
import type { FastifyPluginAsync } from 'fastify'
import { describeOutage } from '../src/admission/responses.ts'
import { MAX_VIEW_AGE_MS } from '../src/admission/view.ts'
import { renderOutage } from '../src/api/page/banner.ts'
import { renderSections } from '../src/api/page/sections.ts'
import { PAGE_CSP, PAGE_HTML } from '../src/api/page/shell.ts'
import { createEventStreamHandler } from '../src/api/plugins/event-stream.ts'
import { PAGE_LIMIT } from '../src/api/plugins/rate-limit.ts'
import { trackUnrotatedClients } from '../src/api/status/client-certificates/findings.ts'
import { trackEvents } from '../src/api/status/history.ts'

/** Follows the sections in every snapshot. The page shows nothing as current that a recent heartbeat does not list. */
interface Heartbeat {
  /** The server's wall-clock time, for the page's timers. */
  readonly nowMs: number
  readonly viewAgeMs: number
  /** The IDs of the sections that are current. */
  readonly current: readonly string[]
}

const routes: FastifyPluginAsync = async app => {
  const { admission: { views }, cluster } = app.joinServices

  app.get('/', {
    config: { roles: 'public', rateLimit: PAGE_LIMIT },
    schema: { hide: true }
  }, async (_request, reply) => reply
    .header('content-security-policy', PAGE_CSP)
    .type('text/html; charset=utf-8')
    .send(PAGE_HTML))

  const listClientFindings = trackUnrotatedClients(cluster.store)
  const listEvents = trackEvents(cluster.store)
  const streamSections = createEventStreamHandler(app, () => {
    // A later snapshot gets the result. Waiting for a hung etcd would make this server look hung too.
    void views.recent()
    const view = views.ageMs() > MAX_VIEW_AGE_MS ? undefined : views.latest()
    const sections = view === undefined
      ? { summary: renderOutage(describeOutage(views)) }
      : renderSections(view, cluster.policy(), app.reportProtection?.(view), app.hasSplitBrain?.(),
          listClientFindings(view), listEvents())
    const viewAgeMs = view === undefined ? 0 : Math.round(views.ageMs())
    const heartbeat: Heartbeat = { nowMs: Date.now(), viewAgeMs, current: Object.keys(sections) }
    return { ...sections, 'page-heartbeat': heartbeat }
  })
  app.get('/page', {
    config: { roles: ['viewer', 'admin'] },
    schema: { hide: true },
    // For HEAD, Fastify reads the stream to its end, which never comes.
    exposeHeadRoute: false
  }, streamSections)
}

export default routes
