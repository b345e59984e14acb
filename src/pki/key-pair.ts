/** Validates key pairs without the ASN.1 libraries, which would slow down every command's startup. */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import type { KeyObject } from 'node:crypto'

/** Checks that a PEM certificate and key are well-formed and match. Returns an error message, or undefined if valid. */
export function validateKeyPair ({ cert, key }: Readonly<Record<'cert' | 'key', string>>): string | undefined {
  let certificate: X509Certificate
  try {
    certificate = new X509Certificate(cert)
  } catch {
    return 'the certificate is not a PEM certificate'
  }
  let privateKey: KeyObject
  try {
    privateKey = createPrivateKey(key)
  } catch {
    return 'the key is encrypted or is not a PEM private key'
  }
  return certificate.checkPrivateKey(privateKey) ? undefined : 'the key does not match the certificate'
}
