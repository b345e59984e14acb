/** Serves an empty host's statement on the port of the join API, until the host has a member. */
import { once } from 'node:events'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import type { Socket } from 'node:net'
import { limitOpenConnections } from '../../../api/limits/connections.ts'
import { enforceHandshakeBudget } from '../../../api/limits/handshake-budget.ts'
import { rejectPipelining } from '../../../api/limits/pipelining.ts'
import type { ListenAddress } from '../../../config/parse.ts'
import { errorMessage, UsageError } from '../../../lib/errors.ts'
import { issueCertificate } from '../../../pki/certificates.ts'
import type { CertifiedKey } from '../../../pki/certificates.ts'
import { localNames } from '../../../pki/leaf.ts'
import { serverTlsOptions } from '../../../pki/tls.ts'
import { COMMON_NAME, encodeStatement, isNonce, NONCE_HEADER } from './statement.ts'
import type { ProcessStatement } from './statement.ts'

const MAX_CONNECTIONS = 256
const MAX_HEADER_BYTES = 8_192
const REQUEST_TIMEOUT_MS = 5_000
/** It has no reason, so joiners take it for a load balancer without a backend, and try their next server. */
const NOT_READY = JSON.stringify({
  title: 'Service Unavailable', status: 503, detail: 'this host is waiting for its cluster to be created'
})

interface ListenerSpec {
  readonly listen: ListenAddress
  /** The cluster CA. */
  readonly ca: CertifiedKey
  /** The names by which joiners reach this host. They give up on a certificate that lacks theirs. */
  readonly names: readonly string[]
  readonly readStatement: () => ProcessStatement
}

/**
 * Starts to serve. The listener does not keep the process alive.
 * @returns an idempotent function that frees the port
 * @throws UsageError if the address cannot be bound
 */
export async function serveStatement (spec: ListenerSpec): Promise<() => void> {
  const { listen, ca, names } = spec
  const tls = await issueCertificate(ca, { commonName: COMMON_NAME, names: localNames(names), usages: ['server'] })
  const server = createServer({
    ...serverTlsOptions(tls),
    maxHeaderSize: MAX_HEADER_BYTES,
    requestTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: REQUEST_TIMEOUT_MS
  }, (request, response) => { respond(request, response, spec) })
  enforceHandshakeBudget(server)
  rejectPipelining(server)
  const connections = limitOpenConnections(server, { maxConnections: MAX_CONNECTIONS })
  server.on('connection', (socket: Socket) => socket.unref())
  server.listen({ port: listen.port, host: listen.host, exclusive: true }).unref()
  await once(server, 'listening').catch((cause: unknown) => {
    throw new UsageError(`cannot listen for the other hosts: ${errorMessage(cause)}`,
      { code: 'ListenFailed', hint: `Free port ${listen.port}, which the join API will need too`, cause })
  })
  return () => {
    server.close()
    connections.destroyAll()
  }
}

/** The host is alive, so that a supervisor keeps it, and not ready, so that load balancers pass it by. */
function respond ({ url, headers }: IncomingMessage, response: ServerResponse, spec: ListenerSpec): void {
  const nonce = headers[NONCE_HEADER]
  response.setHeader('connection', 'close')
  if (url !== '/livez') {
    response.writeHead(503, { 'content-type': 'application/problem+json', 'retry-after': '1' }).end(NOT_READY)
  } else if (isNonce(nonce)) {
    response.writeHead(200, { 'content-type': 'application/json' })
      .end(encodeStatement(spec.readStatement(), nonce, spec.ca.key))
  } else {
    response.writeHead(200, { 'content-type': 'text/plain' }).end('ok')
  }
}
