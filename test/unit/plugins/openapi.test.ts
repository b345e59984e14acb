import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { connect } from 'node:tls'
import { Ajv2020 } from 'ajv/dist/2020.js'
import t from 'tap'
import { SWAGGER_SCRIPT } from '../../../src/plugins/assets.ts'
import type { TokenRole } from '../../../src/tokens/store.ts'
import { createTestApp } from '../../support/app.ts'
import { WITH_CLUSTER_CA } from '../../support/requests.ts'

interface Schema {
  readonly [key: string]: unknown
  readonly properties?: Readonly<Record<string, { readonly examples?: readonly unknown[] }>>
}
type Content = Readonly<Record<string, { readonly schema: Schema }>>
interface Operation {
  readonly description?: string
  readonly requestBody?: { readonly content: Content }
  readonly parameters?: ReadonlyArray<{ readonly in: string, readonly name: string }>
  readonly responses: Readonly<Record<string, { readonly content?: Content, readonly headers?: object }>>
}
interface Document {
  readonly openapi: string
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
}

/** Returns a copy of the schema that rejects undocumented properties at every level. */
function toStrictSchema (schema: unknown): unknown {
  if (Array.isArray(schema)) return schema.map(toStrictSchema)
  if (typeof schema !== 'object' || schema === null) return schema
  const inner = Object.fromEntries(Object.entries(schema).map(([key, value]) => [key, toStrictSchema(value)]))
  return 'properties' in schema ? { ...inner, additionalProperties: false } : inner
}

/** Builds a request body from the first example of each property that has one. */
function buildExample ({ properties = {} }: Schema): Record<string, unknown> {
  const body: Record<string, unknown> = {}
  for (const [name, { examples }] of Object.entries(properties)) if (examples !== undefined) body[name] = examples[0]
  return body
}

t.test('responses to the example requests conform to the OpenAPI document', async t => {
  const { app, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const document = (await app.inject({ url: '/openapi.json' })).json<Document>()
  t.equal(document.openapi, '3.1.0')
  const ajv = new Ajv2020({ strict: false })
  const checked: string[] = []
  const checkOperation = async (path: string, method: string): Promise<void> => {
    const operation = document.paths[path]?.[method]
    if (operation === undefined) { t.fail(`${method} ${path} is not described`); return }
    const role = /role (\w+)/.exec(operation.description ?? '')?.[1] as TokenRole | undefined
    const body = Object.values(operation.requestBody?.content ?? {})[0]?.schema
    const list = await app.inject({ url: '/v1beta1/etcd/members', headers: await authorize({ role: 'viewer' }) })
    const { members: [first] } = list.json<{ members: Array<{ id: string }> }>()
    const response = await app.inject({
      method: method.toUpperCase() as 'GET',
      url: path.replace('{id}', first?.id ?? ''),
      headers: role === undefined ? {} : await authorize({ role }),
      ...body === undefined ? {} : { payload: buildExample(body) }
    })
    const { responses } = operation
    const described = responses[response.statusCode] ?? responses[`${String(response.statusCode).slice(0, 1)}XX`]
    const contentType = response.headers['content-type']?.toString() ?? ''
    const schema = Object.entries(described?.content ?? {}).find(([type]) => contentType.startsWith(type))?.[1].schema
    const isDescribed = described !== undefined && (response.body === '' || schema !== undefined)
    t.ok(isDescribed, `${method} ${path}: ${response.statusCode} is described`)
    if (schema !== undefined && !contentType.startsWith('text/')) {
      t.ok(ajv.validate(toStrictSchema(schema) as object, response.json()), `${method} ${path}: ${ajv.errorsText()}`)
    }
    checked.push(`${method} ${path}`)
  }
  for (const [path, operations] of Object.entries(document.paths)) {
    for (const method of Object.keys(operations)) if (method !== 'delete') await checkOperation(path, method)
  }
  // Check these again now that a join is in progress, which populates more fields.
  for (const path of ['/v1beta1/admission', '/v1beta1/admission/history', '/v1beta1/etcd/members']) {
    await checkOperation(path, 'get')
  }
  // Removing the last voter is refused, which exercises the error schema.
  for (const path of ['/v1beta1/admission/pause', '/v1beta1/etcd/members/{id}']) await checkOperation(path, 'delete')
  t.ok(checked.includes('post /v1beta1/etcd/members'))
  t.match((await app.inject({ url: '/docs/' })).headers['content-type'], /text\/html/)
})

t.test('declares the headers Prefer and Retry-After', async t => {
  const { app } = await createTestApp(t)
  const join = (await app.inject({ url: '/openapi.json' })).json<Document>().paths['/v1beta1/etcd/members']?.['post']
  t.ok(join?.parameters?.some(parameter => parameter.in === 'header' && parameter.name === 'prefer'))
  t.match(join?.responses['5XX']?.headers, { 'Retry-After': { schema: { type: 'integer' } } })
})

t.test('writes Swagger UI in small chunks, on a connection that times out', async t => {
  const { app } = await createTestApp(t)
  t.equal((await app.inject({ url: '/docs/swagger-ui.js' })).body, SWAGGER_SCRIPT)
  await app.listen({ port: 0, host: '127.0.0.1' })
  const { port } = app.server.address() as AddressInfo
  const client = connect({ host: '127.0.0.1', port, rejectUnauthorized: false }).on('error', () => undefined)
  t.teardown(() => client.destroy())
  client.write('GET /docs/swagger-ui.js HTTP/1.1\r\nHost: x\r\n\r\n')
  const [, response] = await once(app.server, 'request') as [unknown, ServerResponse]
  const { socket } = response
  let mostHeldBytes = 0
  const write = socket!.write.bind(socket) as (...args: unknown[]) => boolean
  socket!.write = (...args: unknown[]) => {
    const hasRoom = write(...args)
    mostHeldBytes = Math.max(mostHeldBytes, socket!.writableLength)
    return hasRoom
  }
  t.ok(socket!.timeout! > 60_000 && socket!.timeout! <= 90_000, 'longer than a hold, and twice is three minutes')
  client.resume()
  await once(response, 'finish')
  t.ok(mostHeldBytes > 0 && mostHeldBytes < 128_000, `at most ${mostHeldBytes} bytes were held`)
})
