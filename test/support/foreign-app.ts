/** An application that differs from Lockkeeper's own server in everything that a plugin inherits. */
import rateLimit from '@fastify/rate-limit'
import swagger from '@fastify/swagger'
import fastify from 'fastify'
import type { FastifyInstance, FastifyServerOptions } from 'fastify'
import type { CertifiedKey } from '../../src/pki/certificates.ts'

export const PREFIX = '/etcd'
/** The application's limit for each of its clients, in a minute. */
export const APP_LIMIT = 3

/** Creates the application, without the plugin. */
export async function createForeignApp (
  options: FastifyServerOptions & { readonly https?: CertifiedKey } = {}
): Promise<FastifyInstance> {
  const app = fastify({ bodyLimit: 10 * 1024 * 1024, ...options } as FastifyServerOptions)
  await app.register(rateLimit, { max: APP_LIMIT, ban: 1_000, allowList: ['192.0.2.99'] })
  await app.register(swagger, {
    openapi: {},
    // Like that of fastify-type-provider-zod.
    transform ({ schema, url }) {
      const { hide = false, ...parts } = { ...schema }
      if (!hide && Object.keys(parts).length > 0) throw new TypeError('not a Zod schema')
      return { schema, url }
    }
  })
  app.addHook('preSerialization', async (_request, _reply, payload) => ({ result: payload }))
  app.setErrorHandler(async (error: Error & { statusCode?: number }, _request, reply) => {
    return reply.status(error.statusCode ?? 500).send({ theirs: error.message })
  })
  app.setNotFoundHandler(async (_request, reply) => reply.status(404).send({ theirs: 'not found' }))
  app.setValidatorCompiler(() => () => ({ error: new Error('not a Zod schema') }))
  app.setSerializerCompiler(() => () => '"not a Zod schema"')
  app.setSchemaErrorFormatter(() => Object.assign(new Error('unprocessable'), { statusCode: 422 }))
  app.setReplySerializer(data => JSON.stringify({ data }))
  app.addSchema({ $id: 'theirs', type: 'object' })
  app.addContentTypeParser('application/json', { parseAs: 'string' }, (_request, text, done) => {
    done(null, { text })
  })
  for (const name of ['cluster', 'pki', 'tokens', 'metrics', 'admission']) app.decorate(name, `their ${name}`)
  for (const name of ['caller', 'problem', 'user']) app.decorateRequest(name, null)
  app.post('/echo', async request => ({ body: request.body }))
  app.get(`${PREFIX}/`, async () => ({ page: true }))
  return app
}
