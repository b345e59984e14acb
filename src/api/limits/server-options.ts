/** The options of Fastify and of Node's HTTPS server, for Lockkeeper's own server. */
import type { Server } from 'node:https'
import { LogController } from 'fastify'
import type { FastifyBaseLogger, FastifyHttpsOptions } from 'fastify'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { serverTlsOptions } from '../../pki/tls.ts'
import { CompactRequest, parseQuery } from './compact-requests.ts'
import { BODY_LIMIT_BYTES } from '../plugins/json-body.ts'
import { sendBadUrl } from '../plugins/problems.ts'
import { generateRequestId } from '../plugins/request-log.ts'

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

/** Returns the argument for `fastify()`. */
export function serverOptions (
  tls: CertifiedKey, logger: FastifyBaseLogger, trustProxy: readonly string[]
): FastifyHttpsOptions<Server> {
  return {
    https: {
      ...serverTlsOptions(tls),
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
    frameworkErrors: (error, request, reply) => { sendBadUrl(request, reply, error.message) }
  }
}
