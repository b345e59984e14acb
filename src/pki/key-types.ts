import type { KeyObject, X509Certificate } from 'node:crypto'

/** Maps the OpenSSL name of each supported curve to its WebCrypto name. */
export const CURVES: Readonly<Record<string, string>> = { prime256v1: 'P-256', secp384r1: 'P-384', secp521r1: 'P-521' }

/** Go rejects shorter keys since version 1.24. */
export const MIN_RSA_BITS = 1_024

/** Reports whether Go accepts the type and size of a certificate's key. */
export function hasSupportedKey ({ publicKey }: X509Certificate): boolean {
  const { asymmetricKeyType: type, asymmetricKeyDetails: { namedCurve = '', modulusLength = 0 } = {} } = publicKey
  return type === 'rsa' ? modulusLength >= MIN_RSA_BITS : type === 'ed25519' || Object.hasOwn(CURVES, namedCurve)
}

/** Reports whether two public keys are the same. */
export function isSamePublicKey (key: KeyObject, other: KeyObject): boolean {
  // For keys of different types, `equals` leaves an OpenSSL error behind, which the next call to OpenSSL throws.
  return key.asymmetricKeyType === other.asymmetricKeyType && key.equals(other)
}
