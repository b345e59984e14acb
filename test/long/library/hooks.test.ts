/** Tests `lockkeeper/fastify` under each kind of hook, compiler, parser and handler that a parent can add. */
import { PassThrough } from 'node:stream'
import fastify from 'fastify'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import t from 'tap'
import { joinApi } from '../../../src/fastify.ts'
import type { Caller } from '../../../src/fastify.ts'
import { awaitReady, buildJoin, CONTROLLER, MEMBERS } from '../../support/embedded.ts'
import { startCluster } from '../../support/etcd.ts'
import { PREFIX } from '../../support/foreign-app.ts'

const { endpoints } = await startCluster(t)
const etcd = { endpoints }
const dryRun = await buildJoin('a', {}, `${MEMBERS}/dry-run`)
const authenticate = ({ headers }: FastifyRequest): Caller | undefined => {
  if (headers.authorization === 'none') return undefined
  return headers.authorization === 'admin' ? { id: 'root', role: 'admin' } : CONTROLLER
}
const theirs = (): string => '"theirs"'
const reject = (): never => { throw new Error('theirs') }

/** Each is applied before the plugin's registration, or after it, which Fastify also passes on to a child. */
const CONVENTIONS: Readonly<Record<string, (app: FastifyInstance) => unknown>> = {
  'an onRequest hook that sets a content type and a serializer': app => {
    app.addHook('onRequest', async (_request, reply) => { void reply.type('application/xml').serializer(theirs) })
  },
  'a preParsing hook that replaces the stream': app => {
    app.addHook('preParsing', async (_request, _reply, payload) => payload.pipe(new PassThrough()))
  },
  'a preValidation hook that adds to the query': app => {
    app.addHook('preValidation', async request => { request.query = { ...request.query as object, tenant: 'a' } })
  },
  'a preHandler hook that negotiates a serializer': app => {
    app.addHook('preHandler', async (_request, reply) => { void reply.serializer(theirs) })
  },
  'preSerialization hooks that wrap and change the payload': app => {
    app.addHook('preSerialization', async (_request, _reply, payload) => Object.assign({}, payload, { verdict: 1 }))
    app.addHook('preSerialization', async (_request, _reply, payload) => ({ data: payload }))
  },
  'an onSend hook that is slow, and encodes the payload': app => {
    app.addHook('onSend', async (_request, _reply, payload) => {
      await new Promise(setImmediate)
      return typeof payload === 'string' ? Buffer.from(payload) : payload
    })
  },
  'hooks that only observe, even if they fail': app => {
    app.addHook('onError', async () => reject())
    app.addHook('onResponse', async () => reject())
    app.addHook('onTimeout', async () => reject())
    app.addHook('onRequestAbort', async ({ log }) => { log.info('aborted') })
  },
  'an onRoute hook that edits schemas in place': app => {
    app.addSchema({ $id: 'envelope', type: 'object', required: ['data'] })
    app.addHook('onRoute', ({ schema = {} }) => {
      schema.response = Object.assign(schema.response ?? {}, { 200: { $ref: 'envelope#' } })
      schema.headers = { type: 'object', required: ['x-tenant'] }
    })
  },
  'an onRoute hook that sets compilers, handlers and roles': app => {
    app.addHook('onRoute', route => {
      route.validatorCompiler = () => () => true
      route.serializerCompiler = () => theirs
      route.schemaErrorFormatter = () => new Error('theirs')
      route.errorHandler = (_error, _request, reply) => { void reply.send('theirs') }
      route.attachValidation = true
      route.bodyLimit = 1
      Object.assign(route.config ?? {}, { roles: 'public' })
    })
  },
  'an onRoute hook that wraps the handlers': app => {
    app.addHook('onRoute', route => {
      const { handler } = route
      route.handler = async function (request, reply) { return handler.call(this, request, reply) }
    })
  },
  'an onRegister hook that gives each scope a decorator': app => {
    app.addHook('onRegister', scope => { scope.decorate('tenant', 'a') })
  },
  'compilers, a formatter and a serializer': app => {
    app.setValidatorCompiler(reject).setSerializerCompiler(reject)
    app.setSchemaErrorFormatter(reject).setReplySerializer(reject)
  },
  'a schema controller': app => {
    app.setSchemaController({ compilersFactory: { buildValidator: reject, buildSerializer: reject } })
  },
  'parsers': app => {
    app.removeAllContentTypeParsers()
    app.addContentTypeParser('*', reject)
    app.addContentTypeParser(/json/, reject)
  },
  'handlers for errors and unknown routes': app => app.setErrorHandler(theirs).setNotFoundHandler(theirs)
}

for (const [name, apply] of Object.entries(CONVENTIONS)) {
  await t.test(`keeps its wire format beside ${name}`, async t => {
    for (const order of ['before', 'after']) {
      const app = fastify()
      t.teardown(async () => app.close())
      if (order === 'before') apply(app)
      await app.register(joinApi, { prefix: PREFIX, etcd, authenticate })
      if (order === 'after') apply(app)
      await awaitReady(app)
      const json = { 'content-type': 'application/json; charset=utf-8' }
      const admin = { authorization: 'admin' }
      t.match(await app.inject(dryRun), { statusCode: 200, headers: json, body: /^\{"verdict":"admit"/ }, order)
      t.match((await app.inject({ url: MEMBERS, headers: admin })).json(), { members: [{ name: 'm1' }] })
      t.match(await app.inject({ method: 'HEAD', url: MEMBERS, headers: admin }), { statusCode: 200, body: /^$/ })
      t.equal((await app.inject(`${PREFIX}/livez`)).body, 'ok')
      for (const [request, problem] of [
        [{ ...dryRun, body: { node: 1, peerAddress: 'a' } }, { reason: 'BadRequest', detail: /^body\/node/ }],
        [{ ...dryRun, headers: { authorization: 'none' } }, { reason: 'Unauthorized' }],
        [{ url: MEMBERS }, { reason: 'WrongRole' }],
        [{ method: 'DELETE', url: `${MEMBERS}/1`, headers: admin }, { reason: 'NotFound' }]
      ] as const) {
        t.match((await app.inject(request)).json(), problem)
      }
    }
  })
}
