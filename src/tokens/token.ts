/**
 * Bearer tokens in the form of Kubernetes' bootstrap tokens: `<id>.<secret>`. The ID may be shown and logged; of the
 * secret only a hash is kept.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'

const ALPHABET = '0123456789abcdefghijklmnopqrstuvwxyz'
const ID_LENGTH = 6
const SECRET_LENGTH = 16
/** Bytes from here on would favour the first letters: 256 is no multiple of 36. */
const UNBIASED_BELOW = 256 - 256 % ALPHABET.length

export interface TokenParts {
  readonly id: string
  readonly secret: string
}

/**
 * Random text over `[a-z0-9]`, every letter equally likely (rejection sampling).
 * @param random gives so many random bytes; only tests give their own
 */
export function randomText (length: number, random: (bytes: number) => Uint8Array = randomBytes): string {
  let text = ''
  while (text.length < length) {
    for (const byte of random(length - text.length)) {
      if (byte < UNBIASED_BELOW) text += ALPHABET.charAt(byte % ALPHABET.length)
    }
  }
  return text
}

/** A secret has 82 bits, which nobody guesses: a plain SHA-256 of it is safe to store, without a password hash. */
export function generateToken (): TokenParts {
  return { id: randomText(ID_LENGTH), secret: randomText(SECRET_LENGTH) }
}

export function formatToken ({ id, secret }: TokenParts): string {
  return `${id}.${secret}`
}

/** undefined for what is no token. */
export function parseToken (text: string): TokenParts | undefined {
  const [, id, secret] = /^([a-z0-9]{6})\.([a-z0-9]{16})$/.exec(text) ?? []
  return id === undefined || secret === undefined ? undefined : { id, secret }
}

export function isTokenId (text: string): boolean {
  return /^[a-z0-9]{6}$/.test(text)
}

/** SHA-256, hexadecimal: the form in which a secret is stored. */
export function hashSecret (secret: string): string {
  return createHash('sha256').update(secret).digest('hex')
}

export function secretMatches (secret: string, hash: string): boolean {
  return constantTimeEqual(hashSecret(secret), hash)
}

/** In constant time, which tells nobody how much was right. */
export function constantTimeEqual (expected: string, given: string): boolean {
  const [a, b] = [Buffer.from(expected), Buffer.from(given)]
  return a.length === b.length && timingSafeEqual(a, b)
}
