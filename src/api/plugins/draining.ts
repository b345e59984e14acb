import fp from 'fastify-plugin'

/** The time allowed for flushing responses. The process must exit within two seconds. */
export const GRACE_MS = 500

/**
 * On shutdown, held joins are completed, and responses carry `Connection: close`. Otherwise `close()` would wait for
 * connections that become idle later, because Fastify 5.12 closes idle connections only once.
 */
export default fp(async app => {
  let isClosing = false
  app.addHook('preClose', async () => {
    isClosing = true
    app.joinServices.admission.gatekeeper.drain()
  })
  app.addHook('onSend', (request, reply, _payload, done) => {
    // HTTP/2 forbids the header.
    if (isClosing && request.raw.httpVersionMajor === 1) void reply.header('connection', 'close')
    done()
  })
}, { name: 'draining' })
