/**
 * Rewrites the schemas of the OpenAPI document, so that a client that is generated today works with later releases.
 * The routes keep their own schemas, by which the serializer drops undeclared fields.
 */
import { isDeepStrictEqual } from 'node:util'

/** The keywords of JSON Schema that are read or written here. */
interface Schema {
  type?: string | readonly string[]
  title?: string
  description?: string
  format?: string
  enum?: readonly string[]
  items?: Schema
  properties?: Record<string, Schema>
  additionalProperties?: boolean | Schema
  oneOf?: readonly Schema[]
  $ref?: string
}

interface Body {
  required?: boolean
  content?: Record<string, { schema: Schema }>
}

interface Document {
  paths: Record<string, Record<string, { requestBody?: Body, responses: Record<string, Body> }>>
  components: { schemas: Record<string, Schema> }
}

/** Returns a copy of an OpenAPI document whose objects are named components, and whose responses can grow. */
export function publishSchemas (original: object): object {
  // Unlike structuredClone, this makes a separate copy for each use of a shared schema.
  const document = JSON.parse(JSON.stringify(original)) as Document
  const components = document.components.schemas
  const publish = (schema: Schema): Schema => moveToComponents(widenNumber(schema), components)

  for (const { requestBody = {}, responses } of Object.values(document.paths).flatMap(path => Object.values(path))) {
    for (const media of Object.values(requestBody.content ?? {})) {
      // Fastify validates a missing body as null.
      requestBody.required = !hasType(media.schema, 'null')
      media.schema = mapSchema({ ...media.schema, type: 'object' }, publish)
    }
    for (const media of Object.values(responses).flatMap(({ content = {} }) => Object.values(content))) {
      media.schema = mapSchema(media.schema, schema => publish(allowGrowth(schema)))
    }
  }
  return document
}

/** Applies a function to a schema and to all schemas within it, innermost first. */
function mapSchema (schema: Schema, transform: (schema: Schema) => Schema): Schema {
  const mapped = { ...schema }
  if (schema.items !== undefined) mapped.items = mapSchema(schema.items, transform)
  if (schema.properties !== undefined) {
    const entries = Object.entries(schema.properties)
    mapped.properties = Object.fromEntries(entries.map(([name, inner]) => [name, mapSchema(inner, transform)]))
  }
  return transform(mapped)
}

function hasType (schema: Schema, type: string): boolean {
  return [schema.type].flat().includes(type)
}

/** Generated clients reject a value outside an enum, and some reject a field unless the schema allows for more. */
function allowGrowth (schema: Schema): Schema {
  const { enum: values, ...rest } = schema
  if (values !== undefined) {
    const list = `Currently one of ${values.map(value => `\`${value}\``).join(', ')}`
    return { ...rest, description: schema.description === undefined ? list : `${schema.description}. ${list}` }
  }
  const isMap = typeof schema.additionalProperties === 'object'
  return hasType(schema, 'object') && !isMap ? { ...schema, additionalProperties: true } : schema
}

/** Without a format, generators choose 32 bits, which cannot hold the size of a database of 2 GiB. */
function widenNumber (schema: Schema): Schema {
  if (hasType(schema, 'integer')) return { ...schema, format: 'int64' }
  return hasType(schema, 'number') ? { ...schema, format: 'double' } : schema
}

/**
 * Adds an object with a title to `components`, and returns a reference to it. Returns any other schema as it is.
 * @throws Error if two different objects have the same title
 */
function moveToComponents (schema: Schema, components: Record<string, Schema>): Schema {
  const { title, ...rest } = schema
  if (title === undefined) return schema
  const component = { ...rest, type: 'object' }
  components[title] ??= component
  if (!isDeepStrictEqual(components[title], component)) throw new Error(`two schemas have the title ${title}`)
  const reference = { $ref: `#/components/schemas/${title}` }
  return hasType(schema, 'null') ? { oneOf: [reference, { type: 'null' }] } : reference
}
