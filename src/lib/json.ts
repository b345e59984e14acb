import type { Static } from 'typebox'
import { Compile } from 'typebox/schema'
import type { XSchema } from 'typebox/schema'

/**
 * The type of the documents that match a JSON Schema. It is deeply read-only, and an optional field may be undefined,
 * because `JSON.stringify` omits it.
 */
export type FromSchema<Schema extends XSchema & object> = Immutable<Static<Schema>>

type Immutable<T> =
  T extends ReadonlyArray<infer Item> ? ReadonlyArray<Immutable<Item>>
    : T extends object ? { readonly [Key in keyof T]: Immutable<T[Key]> | UndefinedIfOptional<T[Key]> }
    : T

type UndefinedIfOptional<Value> = undefined extends Value ? undefined : never

/**
 * Compiles a parser for JSON documents that match a JSON Schema.
 * @returns a function that never throws, and returns undefined for invalid JSON or a schema mismatch
 */
export function jsonParser<const Schema extends XSchema & object> (
  schema: Schema
): (text: string) => Static<Schema> | undefined {
  // Compiled on first use, because most commands need few of the parsers that they import.
  let validator: ReturnType<typeof Compile<Schema>> | undefined
  return text => {
    let value: unknown
    try {
      value = JSON.parse(text)
    } catch {
      return undefined
    }
    validator ??= Compile(schema)
    return validator.Check(value) ? value : undefined
  }
}

export const STRING = { type: 'string' } as const
export const NUMBER = { type: 'number' } as const
export const BOOLEAN = { type: 'boolean' } as const
export const STRINGS = { type: 'array', items: STRING } as const
/** One line of printable text, such as a name, a path or a URL. */
export const TEXT = { type: 'string', maxLength: 4_096, pattern: '^[^\\p{Cc}\\p{Zl}\\p{Zp}]*$' } as const
export const TEXTS = { type: 'array', items: TEXT } as const
export const TEXT_MAP = { type: 'object', propertyNames: TEXT, additionalProperties: TEXT } as const
/** A member ID or a cluster ID, as etcdctl prints it. */
export const HEX_ID = { type: 'string', pattern: '^[0-9a-f]{1,16}$' } as const
/** An unsigned 64-bit integer in decimal, such as an etcd member ID. */
export const UINT64 = { type: 'string', pattern: '^[0-9]{1,20}$' } as const

/** Reports whether a string matches {@link TEXT}. */
export function isText (value: string): boolean {
  return value.length <= TEXT.maxLength && new RegExp(TEXT.pattern, 'u').test(value)
}

/**
 * Base schema of a record that is read, modified and written back. Unknown fields are allowed, because a newer version
 * may add them. They must not be nested, because `JSON.stringify` overflows the stack on deeply nested values that
 * `JSON.parse` accepts.
 */
export const FLAT_OBJECT = {
  type: 'object',
  additionalProperties: { anyOf: [STRING, NUMBER, BOOLEAN, STRINGS] }
} as const
