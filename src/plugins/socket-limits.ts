import fp from 'fastify-plugin'
import { limitOpenConnections } from './connections.ts'
import type { Connections } from './connections.ts'
import { enforceHandshakeBudget } from './handshake-budget.ts'
import { rejectPipelining } from './pipelining.ts'
import { enforceRequestBudget } from './request-budget.ts'

declare module 'fastify' {
  interface FastifyInstance {
    readonly connections: Connections
  }
}

/** Applies the limits that act on sockets, before Fastify sees a request. */
export default fp(async app => {
  enforceHandshakeBudget(app.server)
  rejectPipelining(app.server)
  enforceRequestBudget(app.server)
  app.decorate('connections', limitOpenConnections(app.server))
}, { name: 'socket-limits' })
