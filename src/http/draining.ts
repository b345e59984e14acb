/**
 * Closes the server quickly: held requests are answered, every answer says `Connection: close`, and whatever is still
 * open after a short grace period is cut. `close()` alone would wait for connections that become idle only after a held
 * answer (Fastify 5.12 closes idle ones just once), and for those that never sent a request or never finished their TLS
 * handshake (Node 20 does not count them as idle).
 */
import type { FastifyInstance } from 'fastify'
import type { Gatekeeper } from '../admission/responses.ts'
import type { Connections } from './connections.ts'

/** Time to write the answers; the whole process has to end within two seconds. */
const GRACE_MS = 500

export function drainOnClose (app: FastifyInstance, gatekeeper: Gatekeeper, connections: Connections): void {
  let closing = false
  app.addHook('preClose', async () => {
    closing = true
    gatekeeper.drain()
    const cut = setTimeout(connections.destroyAll, GRACE_MS)
    app.server.once('close', () => clearTimeout(cut))
  })
  app.addHook('onSend', async (_request, reply) => {
    if (closing) void reply.header('connection', 'close')
  })
}
