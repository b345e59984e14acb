/** Checks the options of a library function. Its caller may have no type checker. */
import { resolve } from 'node:path'
import { errorMessage, UsageError } from './errors.ts'

/** Reads the fields of an options object. Every method throws a UsageError that names the option. */
export class OptionReader {
  readonly #values: Readonly<Record<string, unknown>>
  readonly #prefix: string

  /**
   * @param names the known options. Any other is refused, because it may be a misspelled restriction.
   * @param parent the option that holds these, if any
   */
  constructor (values: unknown, names: readonly string[], parent?: string) {
    if (typeof values !== 'object' || values === null) throw invalidOption(parent ?? 'options', 'Expected an object')
    this.#values = values as Readonly<Record<string, unknown>>
    this.#prefix = parent === undefined ? '' : `${parent}.`
    const unknown = Object.keys(values).find(name => !names.includes(name))
    if (unknown === undefined) return
    throw new UsageError(`unknown option ${this.#prefix}${unknown}`, { hint: `Use one of ${names.join(', ')}` })
  }

  /**
   * Returns an option's value, or undefined if it is not set.
   * @param parse throws a sentence on what it expected
   */
  optional<T> (name: string, parse: (value: unknown) => T): T | undefined {
    return this.#values[name] === undefined ? undefined : this.required(name, parse)
  }

  /** Like {@link optional}, but passes a missing value to `parse` too. */
  required<T> (name: string, parse: (value: unknown) => T): T {
    try {
      return parse(this.#values[name])
    } catch (error) {
      if (error instanceof UsageError) throw error
      throw invalidOption(this.#prefix + name, errorMessage(error).replace(/\.$/, ''))
    }
  }

  /** Checks that an option is set only together with another. */
  requireWith (name: string, other: string): void {
    if (this.#values[name] === undefined || this.#values[other] !== undefined) return
    throw new UsageError(`option ${this.#prefix}${name} requires ${this.#prefix}${other}`)
  }
}

function invalidOption (name: string, expectation: string): UsageError {
  return new UsageError(`invalid option ${name}`, { evidence: [expectation] })
}

/** Accepts a non-empty string. */
export function asText (value: unknown): string {
  if (typeof value === 'string' && value !== '') return value
  throw new TypeError('Expected a non-empty string')
}

/** Accepts a path, and makes it absolute. */
export function asPath (value: unknown): string {
  return resolve(asText(value))
}

/** Accepts an array of non-empty strings. */
export function asTexts (value: unknown): string[] {
  if (Array.isArray(value)) return value.map(asText)
  throw new TypeError('Expected an array of strings')
}

/** Accepts a function. */
export function asFunction (value: unknown): (argument: unknown) => unknown {
  if (typeof value === 'function') return value as (argument: unknown) => unknown
  throw new TypeError('Expected a function')
}
