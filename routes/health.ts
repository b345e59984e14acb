/** GET /livez, /readyz and /healthz: health checks for load balancers. */
import type { FastifyPluginAsyncTypebox } from '@fastify/type-provider-typebox'
import { ALARM_HEADER, CLUSTER_ID_HEADER, REASON_HEADER, SERVER_NAME } from '../src/api/client/identify.ts'
import { HealthQuery, plainText } from '../src/api/schemas/schemas.ts'
import { readServingId } from '../src/api/status/shared-url.ts'

const CHECKS = [
  { url: '/livez', operationId: 'checkLiveness', checksEtcd: false },
  { url: '/readyz', operationId: 'checkReadiness', checksEtcd: true },
  { url: '/healthz', operationId: 'checkHealth', checksEtcd: true }
] as const

const PASSED = plainText('The check passed', 'ok')
const FAILED = plainText('etcd is unreachable or has no quorum',
  '[+]process ok\n[-]etcd failed: etcd stopped responding\nreadyz check failed\n')

const routes: FastifyPluginAsyncTypebox = async app => {
  for (const { url, operationId, checksEtcd } of CHECKS) {
    const summary = checksEtcd ? 'Check that etcd is reachable and has quorum' : 'Check that the process is running'
    const response: Record<number, typeof PASSED> = checksEtcd ? { 200: PASSED, 503: FAILED } : { 200: PASSED }
    const schema = { operationId, tags: ['Monitoring'], summary, querystring: HealthQuery, response }
    // A full queue, a pause or an alarm does not affect readiness: joiners must reach the server to get the reason.
    app.get(url, { config: { roles: 'public', isPolled: true, rateLimit: false }, schema }, async (request, reply) => {
      const outage = checksEtcd ? app.joinServices.admission.views.outage() : undefined
      const etcdError = outage?.detail
      if (outage !== undefined) void reply.header(REASON_HEADER, outage.reason)
      // No token can be created during an alarm, so the status page must be able to show it without one.
      const alarm = checksEtcd ? app.joinServices.admission.views.latest()?.alarms[0] : undefined
      if (alarm !== undefined) void reply.header(ALARM_HEADER, alarm)
      const clusterId = readServingId(app.joinServices.admission.views)
      if (clusterId !== undefined) void reply.header(CLUSTER_ID_HEADER, clusterId)
      void reply.status(etcdError === undefined ? 200 : 503).type('text/plain').header('server', SERVER_NAME)
      if (etcdError === undefined && request.query.verbose === undefined) return 'ok'
      const lines = ['[+]process ok']
      if (checksEtcd) lines.push(etcdError === undefined ? '[+]etcd ok' : `[-]etcd failed: ${etcdError}`)
      lines.push(`${url.slice(1)} check ${etcdError === undefined ? 'passed' : 'failed'}`)
      return `${lines.join('\n')}\n`
    })
  }
}

export default routes
