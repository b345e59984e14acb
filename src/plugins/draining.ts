import fp from 'fastify-plugin'

/** The time allowed for flushing responses. The process must exit within two seconds. */
const GRACE_MS = 500

/**
 * Bounds the duration of `app.close()`. On shutdown, held requests are completed, responses carry `Connection: close`,
 * and connections that outlast a short grace period are destroyed.
 *
 * Otherwise `close()` would wait for connections that become idle later (Fastify 5.12 closes idle connections only
 * once), and for connections that never sent a request or finished the TLS handshake (Node 20 does not consider them
 * idle).
 */
export default fp(async app => {
  let isClosing = false
  app.addHook('preClose', async () => {
    isClosing = true
    app.admission.gatekeeper.drain()
    const graceTimer = setTimeout(app.connections.destroyAll, GRACE_MS)
    app.server.once('close', () => clearTimeout(graceTimer))
  })
  app.addHook('onSend', (_request, reply, _payload, done) => {
    if (isClosing) void reply.header('connection', 'close')
    done()
  })
}, { name: 'draining', dependencies: ['services', 'socket-limits'] })
