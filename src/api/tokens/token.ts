/** Bearer tokens in the Kubernetes bootstrap token format, `<id>.<secret>`. Only the ID may be logged. */
import { hash, randomInt, timingSafeEqual } from 'node:crypto'

const ALPHABET = '0123456789abcdefghijklmnopqrstuvwxyz'
const ID_LENGTH = 6
const SECRET_LENGTH = 16

export interface TokenParts {
  readonly id: string
  readonly secret: string
}

/** Returns a uniformly random string over `[a-z0-9]`. */
export function randomText (length: number): string {
  return Array.from({ length }, () => ALPHABET.charAt(randomInt(ALPHABET.length))).join('')
}

/** Generates a random token ID and secret. */
export function generateToken (): TokenParts {
  return { id: randomText(ID_LENGTH), secret: randomText(SECRET_LENGTH) }
}

/** Formats a token as `<id>.<secret>`. */
export function formatToken ({ id, secret }: TokenParts): string {
  return `${id}.${secret}`
}

/** Splits a bearer token into its ID and secret. Returns undefined if it is malformed. */
export function parseToken (text: string): TokenParts | undefined {
  const [, id, secret] = /^([a-z0-9]{6})\.([a-z0-9]{16})$/.exec(text) ?? []
  return id === undefined || secret === undefined ? undefined : { id, secret }
}

/** Reports whether `text` is a well-formed token ID. */
export function isTokenId (text: string): boolean {
  return /^[a-z0-9]{6}$/.test(text)
}

/** Returns the ID in an operator's input: an ID, a bearer token, or the name of a token's Kubernetes Secret. */
export function parseTokenId (text: string): string | undefined {
  const [id = ''] = text.replace(/^bootstrap-token-/, '').split('.')
  return isTokenId(id) ? id : undefined
}

/** Returns the hexadecimal SHA-256 hash of a secret. Secrets have 82 bits of entropy, so a slow KDF is unnecessary. */
export function hashSecret (secret: string): string {
  return hash('sha256', secret, 'hex')
}

/** Reports whether a secret matches a stored hash. */
export function secretMatches (secret: string, storedHash: string): boolean {
  return constantTimeEqual(hashSecret(secret), storedHash)
}

/** Compares two strings in constant time to prevent timing attacks. */
export function constantTimeEqual (expected: string, actual: string): boolean {
  const a = Buffer.from(expected)
  const b = Buffer.from(actual)
  return a.length === b.length && timingSafeEqual(a, b)
}
