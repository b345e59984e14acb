/**
 * The baseline for `waiting`: a Fastify HTTPS server that parses each request, and sends a fixed response. It is plain
 * JavaScript, so that its memory does not include a TypeScript loader.
 *
 * Takes the TLS options as JSON in its first argument, and sends its parent the port. A message sets the response.
 */
import fastify from 'fastify'

/** @type {import('./load-generator.ts').RecordedResponse} */
let response = { status: 503, headers: {}, body: '' }
process.on('message', message => {
  response = /** @type {typeof response} */ (message)
  process.send?.('updated')
})
process.on('disconnect', () => process.exit())

const app = fastify({ https: /** @type {import('node:https').ServerOptions} */ (JSON.parse(process.argv[2] ?? '')) })
// Like k0s, the load generator sends no Content-Type header.
app.addContentTypeParser('*', { parseAs: 'string' }, app.getDefaultJsonParser('error', 'error'))
app.post('/v1beta1/etcd/members', async (_request, reply) =>
  reply.code(response.status).headers(response.headers).send(response.body))
process.send?.(Number(new URL(await app.listen({ host: '127.0.0.1', port: 0 })).port))
