/** The join API as a Fastify plugin. Lockkeeper's own server (app.ts) and `lockkeeper/fastify` both register it. */
import fp from 'fastify-plugin'
import admissionRoutes from '../routes/admission.ts'
import certificateRoutes from '../routes/certificates.ts'
import healthRoutes from '../routes/health.ts'
import joinRoutes from '../routes/join.ts'
import memberRoutes from '../routes/members.ts'
import auth from './plugins/auth.ts'
import draining from './plugins/draining.ts'
import hold from './plugins/hold.ts'
import type { HoldOptions } from './plugins/hold.ts'
import jsonBody from './plugins/json-body.ts'
import problems from './plugins/problems.ts'
import rateLimit from './plugins/rate-limit.ts'
import roles from './plugins/roles.ts'
import schemas from './plugins/schemas.ts'
import securityHeaders from './plugins/security-headers.ts'
import type { Services } from './plugins/services.ts'
import sourceAddress from './plugins/source-address.ts'
import type { SourceAddressOptions } from './plugins/source-address.ts'
import unknownInput from './plugins/unknown-input.ts'

/** Hooks run in this order. */
const PLUGINS = [draining, securityHeaders, problems, auth, rateLimit, roles, jsonBody, schemas, unknownInput]
const ROUTES = [joinRoutes, memberRoutes, certificateRoutes, admissionRoutes, healthRoutes]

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
