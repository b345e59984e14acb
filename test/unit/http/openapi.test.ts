import t from 'tap'
import { Ajv2020 } from 'ajv/dist/2020.js'
import type { Role } from '../../../src/tokens/store.ts'
import { createTestApp } from '../../support/app.ts'

interface Schema {
  readonly [key: string]: unknown
  readonly properties?: Readonly<Record<string, { readonly examples?: readonly unknown[] }>>
}
type Content = Readonly<Record<string, { readonly schema: Schema }>>
interface Operation {
  readonly description?: string
  readonly requestBody?: { readonly content: Content }
  readonly responses: Readonly<Record<string, { readonly content?: Content }>>
}
interface Document {
  readonly openapi: string
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
}

/** @returns the schema without room for properties that it does not describe */
function closed (schema: unknown): unknown {
  if (Array.isArray(schema)) return schema.map(closed)
  if (typeof schema !== 'object' || schema === null) return schema
  const inner = Object.fromEntries(Object.entries(schema).map(([key, value]) => [key, closed(value)]))
  return 'properties' in schema ? { ...inner, additionalProperties: false } : inner
}

/** @returns a body with the first example of each property that has one */
function exampleOf ({ properties = {} }: Schema): Record<string, unknown> {
  const body: Record<string, unknown> = {}
  for (const [name, { examples }] of Object.entries(properties)) if (examples !== undefined) body[name] = examples[0]
  return body
}

t.test('what the OpenAPI document has as an example is taken, and answered with what it describes', async t => {
  const { app, authorize } = await createTestApp(t, {
    readClusterCa: async () => ({ key: 'k', cert: 'c', saKey: 's', saPub: 'p' })
  })
  const document = (await app.inject({ url: '/openapi.json' })).json<Document>()
  t.equal(document.openapi, '3.1.0')
  const ajv = new Ajv2020({ strict: false })
  const tried: string[] = []
  const check = async (path: string, method: string): Promise<void> => {
    const operation = document.paths[path]?.[method]
    if (operation === undefined) { t.fail(`${method} ${path} is not described`); return }
    const role = /role (\w+)/.exec(operation.description ?? '')?.[1] as Role | undefined
    const body = Object.values(operation.requestBody?.content ?? {})[0]?.schema
    const list = await app.inject({ url: '/v1beta1/etcd/members', headers: await authorize({ role: 'viewer' }) })
    const { members: [first] } = list.json<{ members: Array<{ id: string }> }>()
    const answer = await app.inject({
      method: method.toUpperCase() as 'GET',
      url: path.replace('{id}', first?.id ?? ''),
      headers: role === undefined ? {} : await authorize({ role }),
      ...body === undefined ? {} : { payload: exampleOf(body) }
    })
    const { responses } = operation
    const described = responses[answer.statusCode] ?? responses[`${String(answer.statusCode).slice(0, 1)}XX`]
    const contentType = answer.headers['content-type']?.toString() ?? ''
    const schema = Object.entries(described?.content ?? {}).find(([type]) => contentType.startsWith(type))?.[1].schema
    const isDescribed = described !== undefined && (answer.body === '' || schema !== undefined)
    t.ok(isDescribed, `${method} ${path}: ${answer.statusCode} is described`)
    if (schema !== undefined && !contentType.startsWith('text/')) {
      t.ok(ajv.validate(closed(schema) as object, answer.json()), `${method} ${path}: ${ajv.errorsText()}`)
    }
    tried.push(`${method} ${path}`)
  }
  for (const [path, operations] of Object.entries(document.paths)) {
    if (path.endsWith('/events')) continue
    for (const method of Object.keys(operations)) if (method !== 'delete') await check(path, method)
  }
  // Again, now that there is a joiner to tell of.
  for (const path of ['/v1beta1/admission', '/v1beta1/admission/history', '/v1beta1/etcd/members']) {
    await check(path, 'get')
  }
  // The member is the last voter, and stays.
  for (const path of ['/v1beta1/admission/pause', '/v1beta1/etcd/members/{id}']) await check(path, 'delete')
  t.ok(tried.includes('post /v1beta1/etcd/members'))
  t.match((await app.inject({ url: '/docs/' })).headers['content-type'], /text\/html/)
})
