import fp from 'fastify-plugin'
import { limitOpenConnections } from './connections.ts'
import { enforceHandshakeBudget } from './handshake-budget.ts'
import { rejectPipelining } from './pipelining.ts'
import { GRACE_MS } from '../plugins/draining.ts'
import { enforceRequestBudget } from './request-budget.ts'

/** Applies the limits that act on sockets, before Fastify sees a request. */
export default fp(async app => {
  enforceHandshakeBudget(app.server)
  rejectPipelining(app.server)
  enforceRequestBudget(app.server)
  const connections = limitOpenConnections(app.server)
  // `close()` would wait for connections that never sent a request or finished the TLS handshake. Node 20 does not
  // consider them idle.
  app.addHook('preClose', async () => {
    const graceTimer = setTimeout(connections.destroyAll, GRACE_MS)
    app.server.once('close', () => clearTimeout(graceTimer))
  })
}, { name: 'socket-limits' })
