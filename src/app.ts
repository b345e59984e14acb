/** Assembles the HTTP API from its plugins and routes. */
import accepts from '@fastify/accepts'
import fastify, { LogController } from 'fastify'
import type { FastifyInstance } from 'fastify'
import admissionRoutes from '../routes/admission.ts'
import caRoutes from '../routes/ca.ts'
import certificateRoutes from '../routes/certificates.ts'
import fenceRoutes from './member/fencing/plugin.ts'
import healthRoutes from '../routes/health.ts'
import joinRoutes from '../routes/join.ts'
import memberRoutes from '../routes/members.ts'
import metricsRoutes from '../routes/metrics.ts'
import pageRoutes from '../routes/page.ts'
import tokenRoutes from '../routes/tokens.ts'
import { registerAuthentication } from './plugins/auth.ts'
import { handleClientError } from './plugins/client-error.ts'
import { limitConnections } from './plugins/connections.ts'
import type { AppDeps } from './plugins/services.ts'
import { drainOnClose } from './plugins/draining.ts'
import { trackAllowedMethods } from './plugins/methods.ts'
import { registerOpenApi } from './plugins/openapi.ts'
import { rejectPipelining } from './plugins/pipelining.ts'
import { registerErrorHandlers, sendBadUrl } from './plugins/problems.ts'
import { limitAuthFailures } from './plugins/rate-limit.ts'
import { generateRequestId, logRequests } from './plugins/request-log.ts'
import { registerSecurityHeaders } from './plugins/security-headers.ts'
import { serverTlsOptions } from './pki/tls.ts'

/** Prevents a slow client from holding a socket indefinitely. */
const REQUEST_TIMEOUT_MS = 15_000
const HEADERS_TIMEOUT_MS = 10_000
const TIMEOUT_CHECK_INTERVAL_MS = 5_000
/** Exceeds the idle timeout of load balancers. If the server closed a connection first, a request could be lost. */
const KEEP_ALIVE_TIMEOUT_MS = 75_000
/** Plugins normally load in a second or two, but startup should also succeed on an overloaded host. */
const PLUGIN_TIMEOUT_MS = 120_000
const BODY_LIMIT_BYTES = 16 * 1024

/** Builds the Fastify app. The caller is responsible for listening, signal handling and closing. */
export async function buildApp (deps: AppDeps): Promise<FastifyInstance> {
  const app = fastify({
    https: {
      ...serverTlsOptions(deps.tls),
      headersTimeout: HEADERS_TIMEOUT_MS,
      connectionsCheckingInterval: TIMEOUT_CHECK_INTERVAL_MS
    },
    loggerInstance: deps.logger,
    logController: new LogController({ disableRequestLogging: true }),
    genReqId: generateRequestId,
    requestIdHeader: false,
    trustProxy: deps.trustProxy.length === 0 ? false : [...deps.trustProxy],
    bodyLimit: BODY_LIMIT_BYTES,
    pluginTimeout: PLUGIN_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    keepAliveTimeout: KEEP_ALIVE_TIMEOUT_MS,
    // Requests that arrive during shutdown get a reason and Retry-After instead of Fastify's bare 503.
    return503OnClosing: false,
    routerOptions: { ignoreDuplicateSlashes: true },
    ajv: { customOptions: { coerceTypes: false, removeAdditional: false } },
    clientErrorHandler: handleClientError,
    frameworkErrors: (error, request, reply) => { sendBadUrl(request, reply, error.message) }
  })
  rejectPipelining(app.server)
  await app.register(accepts)
  drainOnClose(app, deps.gatekeeper, limitConnections(app.server))
  logRequests(app)
  registerSecurityHeaders(app)
  registerErrorHandlers(app)
  registerAuthentication(app, deps)
  await limitAuthFailures(app)
  await registerOpenApi(app)
  const rejectOtherMethods = trackAllowedMethods(app)
  await app.register(joinRoutes, deps)
  await app.register(memberRoutes, deps)
  await app.register(caRoutes, deps)
  await app.register(certificateRoutes, deps)
  await app.register(admissionRoutes, deps)
  await app.register(fenceRoutes, deps)
  await app.register(healthRoutes, deps)
  await app.register(metricsRoutes, deps)
  await app.register(pageRoutes, deps)
  await app.register(tokenRoutes, deps)
  rejectOtherMethods()
  return app
}
