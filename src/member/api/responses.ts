/**
 * Decoders for the bodies of join API responses. A response may come from a proxy, from k0s's API or from a newer
 * server, so each field is checked separately: a missing or mistyped field becomes undefined, and the rest stay usable.
 */
import * as schemas from '../../api/assets.ts'

/** A schema type in which every field is optional and every enum accepts unknown values. */
type Lenient<T> =
  T extends string ? string
    : T extends number | boolean | readonly unknown[] ? T
    : { readonly [Key in keyof T]?: Lenient<NonNullable<T[Key]>> | undefined }

export type ProblemBody = Lenient<schemas.ProblemDetails>
export type JoinBody = Lenient<schemas.JoinResponse>
export type DryRunBody = Lenient<schemas.DryRunResponse>
export type CertificateBody = Lenient<schemas.CertificateResponse>

/** Decodes the fields that explain an error, or the `wait` verdict of a dry run. */
export function decodeProblem (json: unknown): ProblemBody {
  const problem: ProblemBody = decodeObject(schemas.ProblemDetails, json)
  return { ...problem, detail: problem.detail ?? problem.title }
}

/** Decodes the response to a join request. */
export function decodeJoin (json: unknown): JoinBody {
  return decodeObject(schemas.JoinResponse, json)
}

/** Decodes the response to a dry run. */
export function decodeDryRun (json: unknown): DryRunBody {
  return decodeObject(schemas.DryRunResponse, json)
}

/** Decodes the response to a certificate signing request. */
export function decodeCertificate (json: unknown): CertificateBody {
  return decodeObject(schemas.CertificateResponse, json)
}

/** The JSON Schema keywords that determine a value's type. Constraints such as `enum` and `required` are ignored. */
interface Shape {
  /** A list if the value can be null. */
  readonly type?: string | readonly string[]
  readonly items?: object
  readonly properties?: Readonly<Record<string, object>>
  readonly additionalProperties?: object
}

/** Returns the parts of `value` that have the type that the schema specifies. Null counts as missing. */
function decodeValue (schema: Shape, value: unknown): unknown {
  const type = [schema.type].flat().find(name => name !== 'null')
  switch (type) {
    case 'string':
    case 'number':
    case 'boolean':
      return typeof value === type ? value : undefined
    case 'integer':
      return typeof value === 'number' ? value : undefined
    case 'array':
      if (!Array.isArray(value)) return undefined
      return value.map(item => decodeValue(schema.items ?? {}, item)).filter(item => item !== undefined)
    case 'object':
      return typeof value === 'object' && value !== null ? decodeObject(schema, value) : undefined
    default:
      return undefined
  }
}

function decodeObject ({ properties = {}, additionalProperties = {} }: Shape, json: unknown): object {
  const fields = Object.entries(json ?? {}).map(([name, value]) => {
    const schema = Object.hasOwn(properties, name) ? properties[name] : undefined
    return [name, decodeValue(schema ?? additionalProperties, value)] as const
  })
  return Object.fromEntries(fields.filter(([, value]) => value !== undefined))
}
