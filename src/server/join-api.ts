/** The join API as a Fastify plugin. Lockkeeper's own server (app.ts) and `lockkeeper/fastify` both register it. */
import fp from 'fastify-plugin'
import admissionRoutes from '../../routes/admission.ts'
import certificateRoutes from '../../routes/certificates.ts'
import healthRoutes from '../../routes/health.ts'
import joinRoutes from '../../routes/join.ts'
import maintenanceRoutes from '../../routes/maintenance.ts'
import memberRoutes from '../../routes/members.ts'
import auth from '../api/plugins/auth.ts'
import draining from '../api/plugins/draining.ts'
import hold from '../api/plugins/hold.ts'
import type { HoldOptions } from '../api/plugins/hold.ts'
import jsonBody from '../api/plugins/json-body.ts'
import problems from '../api/plugins/problems.ts'
import rateLimit from '../api/plugins/rate-limit.ts'
import roles from '../api/plugins/roles.ts'
import schemas from '../api/plugins/schemas.ts'
import securityHeaders from '../api/plugins/security-headers.ts'
import type { Services } from '../api/plugins/services.ts'
import sourceAddress from '../api/plugins/source-address.ts'
import type { SourceAddressOptions } from '../api/plugins/source-address.ts'
import unknownInput from '../api/plugins/unknown-input.ts'

/** Hooks run in this order. */
const PLUGINS = [draining, securityHeaders, problems, auth, rateLimit, roles, jsonBody, schemas, unknownInput]
const ROUTES = [joinRoutes, memberRoutes, maintenanceRoutes, certificateRoutes, admissionRoutes, healthRoutes]

export interface JoinApiOptions extends HoldOptions, SourceAddressOptions {
  readonly services: Services
}

/** Its authentication, limits and error format also apply to the other routes of the scope that registers it. */
export default fp<JoinApiOptions>(async (app, { services, holdMs, trustProxy }) => {
  app.decorate('joinServices', services)
  for (const plugin of PLUGINS) await app.register(plugin)
  await app.register(hold, { holdMs })
  await app.register(sourceAddress, { trustProxy })
  for (const routes of ROUTES) await app.register(routes)
}, { name: 'lockkeeper-join-api', fastify: '5.x' })
