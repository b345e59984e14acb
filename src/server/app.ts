/** Lockkeeper's own server: the join API, with TLS, connection limits, and the routes for operators and k0s. */
import fastify from 'fastify'
import type { FastifyBaseLogger, FastifyInstance, FastifyPluginAsync } from 'fastify'
import caRoutes from '../../routes/ca.ts'
import docsRoutes from '../../routes/docs.ts'
import metricsRoutes from '../../routes/metrics.ts'
import pageRoutes from '../../routes/page.ts'
import pauseRoutes from '../../routes/pause.ts'
import tokenRoutes from '../../routes/tokens.ts'
import compactRequests from '../api/limits/compact-requests.ts'
import connectionLifetime from '../api/limits/connection-lifetime.ts'
import openapi from '../api/plugins/openapi.ts'
import requestLog from '../api/plugins/request-log.ts'
import { serverOptions } from '../api/limits/server-options.ts'
import type { ServerServices } from '../api/plugins/services.ts'
import socketLimits from '../api/limits/socket-limits.ts'
import unknownRoutes from '../api/plugins/unknown-routes.ts'
import { systemClock } from '../lib/clock.ts'
import type { Clock } from '../lib/clock.ts'
import joinApi from './join-api.ts'
import type { JoinApiOptions } from './join-api.ts'

const ROUTES = [caRoutes, pauseRoutes, metricsRoutes, pageRoutes, tokenRoutes, docsRoutes]

export interface AppOptions extends Omit<JoinApiOptions, 'services'> {
  readonly logger: FastifyBaseLogger
  /** The backend's plugins, which are registered last. */
  readonly plugins: readonly FastifyPluginAsync[]
  /** Measures the lifetime of connections. */
  readonly clock?: Clock
}

/** Builds the Fastify app. The caller is responsible for listening, signal handling and closing. */
export async function buildApp (services: ServerServices, options: AppOptions): Promise<FastifyInstance> {
  const { logger, holdMs, trustProxy, plugins, clock = systemClock } = options
  const app = fastify(serverOptions(services.pki.tls, logger, trustProxy))
  app.decorate('metrics', services.metrics)
  app.decorate('toJoinToken', services.toJoinToken)

  // These must see every connection, request and route.
  await app.register(socketLimits)
  await app.register(compactRequests)
  await app.register(requestLog)
  await app.register(openapi)

  await app.register(joinApi, { services, holdMs, trustProxy })

  // These use its authentication and its error format.
  await app.register(unknownRoutes)
  await app.register(connectionLifetime, { clock })
  for (const plugin of [...ROUTES, ...plugins]) await app.register(plugin)
  return app
}
