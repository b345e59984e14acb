/** Stands in for the TLS, the access log and the control of connections that Lockkeeper's own server has. */
import type { FastifyReply, FastifyRequest } from 'fastify'
import fp from 'fastify-plugin'
import { GRACE_MS } from '../../api/plugins/draining.ts'
import { isClosed } from '../../api/plugins/hold.ts'
import { Problem } from '../../api/plugins/problems.ts'
import { MAX_DETAIL_LENGTH } from '../../api/plugins/request-log.ts'
import { isLoopback, unmapIPv4 } from '../../lib/net.ts'
import { pollUntil } from '../../lib/poll.ts'
import { shorten } from '../../lib/redact.ts'

const POLL_INTERVAL_MS = 10

/** Refuses plain HTTP from other hosts, because requests and responses carry secrets. The probes have none. */
export const requireHttps = fp(async app => {
  app.addHook('onRequest', async request => {
    if (request.protocol === 'https' || isLocal(request) || request.routeOptions.config.roles === 'public') return
    throw new Problem('BadRequest', 'the join API requires HTTPS. If a proxy terminates it, set Fastify\'s trustProxy')
  })
}, { name: 'require-https' })

function isLocal (request: FastifyRequest): boolean {
  // Fastify's type is wrong: a Unix socket has no address.
  const ip = request.ip as string | undefined
  return ip === undefined || isLoopback(unmapIPv4(ip))
}

/** Logs why a request was refused or must wait. The application logs the requests themselves. */
export const logProblems = fp(async app => {
  app.addHook('onResponse', async ({ joinCaller: caller, joinProblem: problem, log }) => {
    if (problem === undefined) return
    const token = caller?.kind === 'known' ? caller.token.id : undefined
    const detail = shorten(problem.fields.loggedDetail ?? problem.message, MAX_DETAIL_LENGTH)
    log.info({ token, reason: problem.reason, detail }, 'request not granted')
  })
}, { name: 'log-problems' })

/**
 * Lets the plugin's responses finish before the application closes its connections, and ends those that take longer. A
 * removal can be held for a minute, and its client repeats it.
 */
export const closeOpenResponses = fp(async app => {
  const open = new Set<FastifyReply['raw']>()
  app.addHook('onRequest', async (_request, { raw }) => {
    if (isClosed(raw)) return
    open.add(raw)
    raw.once('close', () => open.delete(raw))
  })
  app.addHook('preClose', async () => {
    await pollUntil(() => open.size === 0, { intervalMs: POLL_INTERVAL_MS, timeoutMs: GRACE_MS })
    for (const response of open) response.destroy()
  })
}, { name: 'close-open-responses' })
