/** Signs and verifies statements with a CA's key. */
import { createPrivateKey, createPublicKey, sign, verify } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { isSamePublicKey } from '../key-types.ts'

/** One kind of statement about values of type `T`. */
interface StatementKind<T> {
  /** Returns what is signed, so that another statement can include it. */
  readonly listFields: (value: T) => readonly unknown[]
  /** Returns the base64-encoded signature by a PEM key. */
  readonly sign: (value: T, key: string) => string
  /** Checks a signature against a PEM key, or against the first certificate of a PEM bundle. */
  readonly verify: (value: T, signature: string, certOrKey: string) => boolean
}

/**
 * Defines a kind of statement. Both arguments are part of the stored format.
 * @param tag ensures that the signed bytes can never be a certificate, or another statement by the same key
 */
export function defineStatement<T> (tag: string, listValues: (value: T) => readonly unknown[]): StatementKind<T> {
  const listFields = (value: T): unknown[] => [tag, ...listValues(value)]
  const encode = (value: T): Buffer => Buffer.from(JSON.stringify(listFields(value)))
  return {
    listFields,
    sign (value, pem) {
      const key = createPrivateKey(pem)
      return sign(selectDigest(key), encode(value), key).toString('base64')
    },
    verify (value, signature, certOrKey) {
      const key = createPublicKey(certOrKey)
      return verify(selectDigest(key), encode(value), key, Buffer.from(signature, 'base64'))
    }
  }
}

/** Reports whether two PEM keys are the same, however they are encoded. */
export function isSameKey (key: string, otherKey: string): boolean {
  return isSamePublicKey(createPublicKey(key), createPublicKey(otherKey))
}

/** Ed25519 has a built-in digest. */
function selectDigest (key: KeyObject): string | null {
  return key.asymmetricKeyType === 'ed25519' ? null : 'sha256'
}
