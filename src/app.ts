import fastify, { LogController } from 'fastify'
import type { FastifyBaseLogger, FastifyInstance, FastifyPluginAsync } from 'fastify'
import admissionRoutes from '../routes/admission.ts'
import caRoutes from '../routes/ca.ts'
import certificateRoutes from '../routes/certificates.ts'
import healthRoutes from '../routes/health.ts'
import joinRoutes from '../routes/join.ts'
import memberRoutes from '../routes/members.ts'
import metricsRoutes from '../routes/metrics.ts'
import pageRoutes from '../routes/page.ts'
import tokenRoutes from '../routes/tokens.ts'
import { systemClock } from './lib/clock.ts'
import type { Clock } from './lib/clock.ts'
import { serverTlsOptions } from './pki/tls.ts'
import auth from './plugins/auth.ts'
import compactRequests, { CompactRequest, parseQuery } from './plugins/compact-requests.ts'
import connectionLifetime from './plugins/connection-lifetime.ts'
import draining from './plugins/draining.ts'
import hold from './plugins/hold.ts'
import type { HoldOptions } from './plugins/hold.ts'
import jsonBody from './plugins/json-body.ts'
import methods from './plugins/methods.ts'
import openapi from './plugins/openapi.ts'
import problems, { sendBadUrl } from './plugins/problems.ts'
import rateLimit from './plugins/rate-limit.ts'
import requestLog, { generateRequestId } from './plugins/request-log.ts'
import roles from './plugins/roles.ts'
import securityHeaders from './plugins/security-headers.ts'
import servicesPlugin from './plugins/services.ts'
import type { Services } from './plugins/services.ts'
import socketLimits from './plugins/socket-limits.ts'
import sourceAddress from './plugins/source-address.ts'
import type { SourceAddressOptions } from './plugins/source-address.ts'
import unknownInput from './plugins/unknown-input.ts'

/** Prevents a slow client from holding a socket indefinitely. */
const REQUEST_TIMEOUT_MS = 15_000
const HEADERS_TIMEOUT_MS = 10_000
const TIMEOUT_CHECK_INTERVAL_MS = 5_000
/** Exceeds the idle timeout of load balancers. If the server closed a connection first, a request could be lost. */
const KEEP_ALIVE_TIMEOUT_MS = 75_000
/**
 * Closes a connection on which nothing is sent or received, even if its client has a valid token. It outlasts the
 * longest hold. Node grants it twice if a write is in progress.
 */
const INACTIVITY_TIMEOUT_MS = 80_000
/** Plugins normally load in a second or two, but startup should also succeed on an overloaded host. */
const PLUGIN_TIMEOUT_MS = 120_000
const BODY_LIMIT_BYTES = 16 * 1024

/** Hooks run in this order. */
const HOOKS = [
  draining, compactRequests, requestLog, securityHeaders, problems, auth, rateLimit, methods, roles, jsonBody,
  unknownInput
]
const ROUTES = [
  joinRoutes, memberRoutes, caRoutes, certificateRoutes, admissionRoutes, healthRoutes, metricsRoutes, pageRoutes,
  tokenRoutes
]

export interface AppOptions extends HoldOptions, SourceAddressOptions {
  readonly logger: FastifyBaseLogger
  /** The backend's plugins, which are registered last. */
  readonly plugins: readonly FastifyPluginAsync[]
  /** Measures the lifetime of connections. */
  readonly clock?: Clock
}

/** Builds the Fastify app. The caller is responsible for listening, signal handling and closing. */
export async function buildApp (services: Services, options: AppOptions): Promise<FastifyInstance> {
  const { logger, holdMs, trustProxy, plugins, clock = systemClock } = options
  const app = fastify({
    https: {
      ...serverTlsOptions(services.pki.tls),
      IncomingMessage: CompactRequest,
      headersTimeout: HEADERS_TIMEOUT_MS,
      connectionsCheckingInterval: TIMEOUT_CHECK_INTERVAL_MS
    },
    loggerInstance: logger,
    logController: new LogController({ disableRequestLogging: true }),
    genReqId: generateRequestId,
    requestIdHeader: false,
    trustProxy: trustProxy.length === 0 ? false : [...trustProxy],
    bodyLimit: BODY_LIMIT_BYTES,
    pluginTimeout: PLUGIN_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    keepAliveTimeout: KEEP_ALIVE_TIMEOUT_MS,
    connectionTimeout: INACTIVITY_TIMEOUT_MS,
    // Requests that arrive during shutdown get a reason and Retry-After instead of Fastify's bare 503.
    return503OnClosing: false,
    routerOptions: { ignoreDuplicateSlashes: true, querystringParser: parseQuery },
    ajv: { customOptions: { coerceTypes: false, removeAdditional: false } },
    frameworkErrors: (error, request, reply) => { sendBadUrl(request, reply, error.message) }
  })
  await app.register(servicesPlugin, services)
  await app.register(socketLimits)
  for (const plugin of HOOKS) await app.register(plugin)
  await app.register(connectionLifetime, { clock })
  await app.register(hold, { holdMs })
  await app.register(sourceAddress, { trustProxy })
  await app.register(openapi)
  for (const plugin of [...ROUTES, ...plugins]) await app.register(plugin)
  return app
}
