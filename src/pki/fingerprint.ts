/** Identifies a CA without loading @peculiar/x509, which would slow down `lockkeeper token create`. */
import { createHash, X509Certificate } from 'node:crypto'

/** Returns the SHA-256 hash of a certificate's public key in hexadecimal. It stays the same when a CA is renewed. */
export function fingerprint (cert: string): string {
  const key = new X509Certificate(cert).publicKey.export({ type: 'spki', format: 'der' })
  return createHash('sha256').update(key).digest('hex')
}
