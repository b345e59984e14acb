import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { connect } from 'node:tls'
import { Ajv2020 } from 'ajv/dist/2020.js'
import t from 'tap'
import { SWAGGER_SCRIPT } from '../../../../src/api/plugins/assets.ts'
import { PauseStatus } from '../../../../src/api/schemas/schemas.ts'
import type { ProblemDetails } from '../../../../src/api/schemas/schemas.ts'
import type { TokenRole } from '../../../../src/api/tokens/store.ts'
import { createTestApp } from '../../../support/app.ts'
import type { Teardown } from '../../../support/etcd.ts'
import { WITH_FENCE_ROUTES } from '../../../support/openapi.ts'
import { buildJoinRequest, MEMBERS_PATH, UNKNOWN_TOKEN, WITH_CLUSTER_CA } from '../../../support/requests.ts'
import { fakePeerUrl } from '../../../support/views.ts'

interface Schema {
  readonly $ref?: string
  readonly type?: string | readonly string[]
  readonly format?: string
  readonly required?: readonly string[]
  readonly properties?: Readonly<Record<string, Schema>>
  readonly additionalProperties?: boolean | Schema
  readonly items?: Schema
  readonly oneOf?: readonly Schema[]
}
interface Media {
  readonly schema: Schema
  readonly examples?: Readonly<Record<string, { readonly value: object }>>
}
type Content = Readonly<Record<string, Media>>
interface Response {
  readonly description: string
  readonly content?: Content
  readonly headers?: object
}
interface Operation {
  readonly operationId?: string
  readonly tags?: readonly string[]
  readonly description?: string
  readonly security?: readonly object[]
  readonly requestBody?: { readonly required: boolean, readonly content: Content }
  readonly parameters?: ReadonlyArray<{ readonly in: string, readonly name: string }>
  readonly responses: Readonly<Record<string, Response>>
}
interface Document {
  readonly openapi: string
  readonly components: { readonly schemas: Readonly<Record<string, Schema>> }
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
}

/** Returns a copy of the schema that rejects undocumented properties at every level. */
function toStrictSchema (schema: unknown): unknown {
  if (Array.isArray(schema)) return schema.map(toStrictSchema)
  if (typeof schema !== 'object' || schema === null) return schema
  const inner = Object.fromEntries(Object.entries(schema).map(([key, value]) => [key, toStrictSchema(value)]))
  const isMap = typeof inner['additionalProperties'] === 'object'
  return 'properties' in schema && !isMap ? { ...inner, additionalProperties: false } : inner
}

const ajv = new Ajv2020({ strict: false, validateFormats: false })

/** Returns how a body differs from a schema of the document, or undefined if it conforms. */
function findViolation ({ components }: Document, schema: Schema, body: unknown): string | undefined {
  return ajv.validate(toStrictSchema({ ...schema, components }) as object, body) ? undefined : ajv.errorsText()
}

function resolve ({ components }: Document, schema: Schema): Schema {
  return schema.$ref === undefined ? schema : components.schemas[schema.$ref.split('/').at(-1)!]!
}

/** Returns the schemas of some bodies and all schemas within them, with their references resolved. */
function listSchemas (document: Document, bodies: ReadonlyArray<Pick<Response, 'content'>>): Schema[] {
  function flatten (schema: Schema): Schema[] {
    const resolved = resolve(document, schema)
    const { properties = {}, items = [], oneOf = [] } = resolved
    return [resolved, ...[Object.values(properties), items, oneOf].flat().flatMap(flatten)]
  }
  return bodies.flatMap(({ content = {} }) => Object.values(content)).flatMap(({ schema }) => flatten(schema))
}

function listExamples (media: Media | undefined): object[] {
  return Object.values(media?.examples ?? {}).map(({ value }) => value)
}

/** Returns the document of a standalone server, which has every route. */
async function readDocument (t: Teardown) {
  const { app } = await createTestApp(t, {}, WITH_FENCE_ROUTES)
  const document = (await app.inject({ url: '/openapi.json' })).json<Document>()
  const operations = Object.values(document.paths).flatMap(methods => Object.values(methods))
  return { document, operations, join: document.paths[MEMBERS_PATH]!['post']! }
}

t.test('responses to the example requests conform to the OpenAPI document', async t => {
  const { app, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const document = (await app.inject({ url: '/openapi.json' })).json<Document>()
  t.equal(document.openapi, '3.1.0')
  const checked: string[] = []
  const checkOperation = async (path: string, method: string): Promise<void> => {
    const operation = document.paths[path]?.[method]
    if (operation === undefined) { t.fail(`${method} ${path} is not described`); return }
    const role = /role (\w+)/.exec(operation.description ?? '')?.[1] as TokenRole | undefined
    const body = Object.values(operation.requestBody?.content ?? {})[0]
    const list = await app.inject({ url: '/v1beta1/etcd/members', headers: await authorize({ role: 'viewer' }) })
    const { members: [first] } = list.json<{ members: Array<{ id: string }> }>()
    const response = await app.inject({
      method: method.toUpperCase() as 'GET',
      url: path.replace('{id}', first?.id ?? ''),
      headers: role === undefined ? {} : await authorize({ role }),
      ...body === undefined ? {} : { payload: listExamples(body)[0] ?? {} }
    })
    const { responses } = operation
    const described = responses[response.statusCode] ?? responses[`${String(response.statusCode).slice(0, 1)}XX`]
    const contentType = response.headers['content-type']?.toString() ?? ''
    const schema = Object.entries(described?.content ?? {}).find(([type]) => contentType.startsWith(type))?.[1].schema
    const isDescribed = described !== undefined && (response.body === '' || schema !== undefined)
    t.ok(isDescribed, `${method} ${path}: ${response.statusCode} is described`)
    if (schema !== undefined && !contentType.startsWith('text/')) {
      t.equal(findViolation(document, schema, response.json()), undefined, `${method} ${path}`)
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

t.test('every operation that needs a token lists the 403, and the Authorize dialog names its roles', async t => {
  const { app } = await createTestApp(t)
  const { paths, components } = (await app.inject({ url: '/openapi.json' })).json<{
    paths: Record<string, Record<string, { description: string, responses: object }>>
    components: { securitySchemes: { token: { description: string } } }
  }>()
  const expected = Object.entries(paths).flatMap(([path, operations]) => {
    return Object.entries(operations).flatMap(([method, { description, responses }]) => {
      const roles = /Requires a token with the role (.*)\./.exec(description)?.[1]
      if (roles === undefined) return []
      t.ok('403' in responses, `${method} ${path}`)
      return `- \`${method.toUpperCase()} ${path}\`: ${roles.replaceAll(' or ', ', ')}`
    })
  })
  t.same(components.securitySchemes.token.description.match(/^- .*/gm)?.sort(), expected.sort())
})

t.test('every operation has a unique ID and a tag, and describes its responses', async t => {
  const { operations } = await readDocument(t)
  t.equal(new Set(operations.flatMap(({ operationId }) => operationId ?? [])).size, operations.length)
  for (const { operationId = '', tags, responses } of operations) {
    t.equal(tags?.length, 1, operationId)
    t.same(Object.values(responses).filter(({ description }) => description.startsWith('Default')), [], operationId)
  }
})

t.test('every object is a named component, and every number has 64 bits', async t => {
  const { document, operations } = await readDocument(t)
  const bodies = operations.flatMap(({ requestBody = {}, responses }) => [requestBody, ...Object.values(responses)])
  const schemas = listSchemas(document, bodies)
  const components = Object.values(document.components.schemas)
  const objects = schemas.filter(({ properties = {} }) => Object.keys(properties).length > 0)
  t.same(objects.filter(schema => !components.includes(schema)), [])
  t.same(schemas.filter(({ type, oneOf }) => type === undefined && oneOf === undefined), [], 'nothing is untyped')
  const numbers = schemas.filter(({ type }) => /integer|number/.test(String(type)))
  t.same(new Set(numbers.map(({ format }) => format)), new Set(['int64', 'double']))
})

t.test('every response is published as open to more fields and codes', async t => {
  const { document, operations } = await readDocument(t)
  const schemas = listSchemas(document, operations.flatMap(({ responses }) => Object.values(responses)))
  t.ok(schemas.includes(document.components.schemas['Finding']!))
  t.same(schemas.filter(schema => 'enum' in schema), [])
  t.same(schemas.filter(({ type, additionalProperties = false }) => type === 'object' && !additionalProperties), [])
})

t.test('the serializer drops undeclared fields, although the document allows them', async t => {
  const pause = { user: 'a', reason: 'b', since: 'c' }
  const options = { config: { roles: 'public', rateLimit: false }, schema: { response: { 200: PauseStatus } } } as const
  await readDocument(t)
  const { app } = await createTestApp(t, {}, {
    plugins: [async instance => { instance.get('/leak', options, async () => ({ ...pause, secret: 'd' })) }]
  })
  t.strictSame((await app.inject('/leak')).json(), pause)
})

t.test('the document requires of a request what the server does', async t => {
  const { document, operations, join } = await readDocument(t)
  const { schema } = join.requestBody!.content['application/json']!
  t.match(findViolation(document, schema, { node: '', peerAddress: fakePeerUrl('a') }), 'node')
  t.same(document.paths['/readyz']!['get']!.security, [])
  const withOptionalBody = operations.filter(({ requestBody }) => requestBody?.required === false)
  t.same(withOptionalBody.map(({ operationId }) => operationId), ['pauseAdmission'])
})

t.test('only the operations of controllers and load balancers are stable', async t => {
  const { document: { paths } } = await readDocument(t)
  const stable = Object.entries(paths).flatMap(([path, methods]) => {
    return Object.entries(methods)
      .filter(([, { description = '' }]) => !description.includes('Unstable'))
      .map(([method]) => `${method} ${path}`)
  })
  t.same(stable.sort(), [
    'delete /v1beta1/etcd/members/{id}', 'get /healthz', 'get /livez', 'get /readyz', 'get /v1beta1/ca',
    'post /v1beta1/certificates', 'post /v1beta1/etcd/members', 'post /v1beta1/etcd/members/dry-run'
  ])
})

t.test('a generated client requires no unstable field of the dry run', async t => {
  const { document } = await readDocument(t)
  t.same(document.components.schemas['DryRunResult']?.required, ['verdict', 'canObtainCertificate'])
})

t.test('a field name has one spelling and one type', async t => {
  const { document } = await readDocument(t)
  const describeType = (schema: Schema): string => {
    const [type = 'object'] = [schema.type].flat()
    return schema.items === undefined ? type : `${describeType(schema.items)}[]`
  }
  const fields = Object.values(document.components.schemas).flatMap(({ properties = {} }) => Object.entries(properties))
  const forms = [...new Set(fields.map(([name, schema]) => `${name} ${describeType(schema)}`))]
  const names = forms.map(form => form.toLowerCase().replace(/ .*/, ''))
  const ambiguous = names.filter((name, index) => names.indexOf(name) !== index)
  // The join's `ca` has k0s's format. The other names have their second type only in unstable operations.
  t.same(ambiguous.sort(), ['blocker', 'ca', 'members', 'queue'])
})

t.test('every example conforms to its schema', async t => {
  const { document, operations } = await readDocument(t)
  for (const { operationId = '', requestBody, responses } of operations) {
    const medias = [requestBody, ...Object.values(responses)].flatMap(body => Object.values(body?.content ?? {}))
    const violations = medias.flatMap(media => {
      return listExamples(media).flatMap(example => findViolation(document, media.schema, example) ?? [])
    })
    t.same(violations, [], operationId)
  }
})

t.test('the join declares Prefer, and each status with an example and any Retry-After', async t => {
  const { join } = await readDocument(t)
  t.ok(join.parameters?.some(parameter => parameter.in === 'header' && parameter.name === 'prefer'))
  t.same(Object.keys(join.responses), ['200', '400', '401', '403', '409', '413', '429', '500', '503'])
  for (const [status, { content = {}, headers = {} }] of Object.entries(join.responses)) {
    const [example] = listExamples(Object.values(content)[0])
    t.match(example, status === '200' ? { role: 'learner' } : { status: Number(status) })
    t.equal('Retry-After' in headers, status === '429' || status === '503', status)
  }
})

t.test('the errors of a join are as the document describes them', async t => {
  const { document, join } = await readDocument(t)
  const { app, authorize } = await createTestApp(t)
  const token = await authorize()
  await app.inject(buildJoinRequest('a', token))
  for (const request of [
    buildJoinRequest('', token),
    buildJoinRequest('b', token, { peerAddress: 'b' }),
    buildJoinRequest('b', UNKNOWN_TOKEN),
    buildJoinRequest('b', await authorize({ role: 'viewer' })),
    buildJoinRequest('b', await authorize({ node: 'c' })),
    buildJoinRequest('b', token, { peerAddress: fakePeerUrl('m1') }),
    buildJoinRequest('m1', token, { peerAddress: fakePeerUrl('b') }),
    buildJoinRequest('b'.repeat(20_000), token),
    buildJoinRequest('b', token)
  ]) {
    const response = await app.inject(request)
    const problem = response.json<ProblemDetails>()
    const { description, content, headers = {} } = join.responses[response.statusCode]!
    t.match(description, `\`${problem.reason}\``)
    t.equal(findViolation(document, content!['application/problem+json']!.schema, problem), undefined)
    t.equal('retry-after' in response.headers, 'Retry-After' in headers)
  }
})

t.test('the guide names every field and refusal of the join, and its examples conform', async t => {
  const { document, join } = await readDocument(t)
  const guide = readFileSync(new URL('../../../../docs/join-api.md', import.meta.url), 'utf8')
  const request = join.requestBody!.content['application/json']!.schema
  const success = join.responses[200]!.content!['application/json']!.schema
  const problem = join.responses[503]!.content!['application/problem+json']!.schema
  const dryRun = document.components.schemas['DryRunResult']!
  const fields = [request, success, dryRun].flatMap(schema => Object.keys(resolve(document, schema).properties!))
  const refusals = Object.values(join.responses).filter(({ headers }) => headers === undefined)
    .flatMap(({ description }) => description.match(/(?<=^- `)\w+/gm) ?? [])
  t.same([...fields, ...refusals].filter(name => !guide.includes(`\`${name}\``)), [])

  const schemas = { [`POST ${MEMBERS_PATH}`]: request, 'HTTP/1.1 200': success, 'HTTP/1.1 503': problem }
  for (const [firstLine, schema] of Object.entries(schemas)) {
    const message = guide.split('```').find(block => block.startsWith(`http\n${firstLine}`))!
    t.equal(findViolation(document, schema, JSON.parse(message.split('\n\n')[1]!)), undefined, firstLine)
  }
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
