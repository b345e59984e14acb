/** Parses and verifies untrusted certificate signing requests (PKCS #10). */
// This import must come first, because @peculiar/x509 needs it at load time.
import 'reflect-metadata'
import { createPublicKey } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { Pkcs10CertificateRequest, SubjectAlternativeNameExtension } from '@peculiar/x509'
import type { Result } from '../lib/result.ts'
import { CURVES } from './key-types.ts'
import { decodePem } from './pem.ts'

/** `names` are the subject alternative names that were requested. The subject and other extensions are ignored. */
type ParsedCsr = Result<{ publicKey: KeyObject, names: readonly string[] }>

/** Bounds parsing time. Large enough for an RSA-8192 key and 300 IPv6 addresses. */
const MAX_DER_BYTES = 8 * 1024
const MIN_RSA_BITS = 2_048
/** Go's crypto/tls rejects larger keys and exponents. */
const MAX_RSA_BITS = 8_192
const MAX_RSA_EXPONENT = 2n ** 31n - 1n

/** Parses a PEM request, and checks its key strength and signature. Never rejects. */
export async function parseCsr (pem: string): Promise<ParsedCsr> {
  const [der] = decodePem(pem, 'CERTIFICATE REQUEST')
  if (der === undefined) return invalid('no PEM block of type CERTIFICATE REQUEST found')
  if (der.length > MAX_DER_BYTES) return invalid(`it exceeds ${MAX_DER_BYTES} bytes`)
  try {
    const request = new Pkcs10CertificateRequest(new Uint8Array(der))
    const publicKey = createPublicKey({ key: Buffer.from(request.publicKey.rawData), format: 'der', type: 'spki' })
    if (!isAcceptableKey(publicKey)) {
      return invalid('the key is weak or unsupported. ' +
        `Use ECDSA (P-256, P-384 or P-521), Ed25519, or RSA with ${MIN_RSA_BITS} to ${MAX_RSA_BITS} bits`)
    }
    if (!await request.verify()) return invalid('the signature does not match the public key')
    const names = request.extensions.filter(extension => extension instanceof SubjectAlternativeNameExtension)
      .flatMap(extension => extension.names.items.map(({ value }) => value))
    return { ok: true, publicKey, names }
  } catch {
    // The library parses lazily and throws plain Errors, so any property access above can end up here.
    return invalid('it is not well-formed PKCS #10')
  }
}

function isAcceptableKey (key: KeyObject): boolean {
  switch (key.asymmetricKeyType) {
    case 'ed25519': return true
    case 'ec': return Object.hasOwn(CURVES, key.asymmetricKeyDetails?.namedCurve ?? '')
    case 'rsa': {
      const { modulusLength: bits = 0, publicExponent: exponent = 0n } = key.asymmetricKeyDetails ?? {}
      return bits >= MIN_RSA_BITS && bits <= MAX_RSA_BITS && exponent >= 3n && exponent <= MAX_RSA_EXPONENT
    }
    default: return false
  }
}

function invalid (message: string): ParsedCsr {
  return { ok: false, message }
}
