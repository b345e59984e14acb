/**
 * PEM (RFC 7468), parsed in linear time. @peculiar/x509 3.1 parses PEM with a regular expression that backtracks
 * exponentially, so it must only ever receive the DER returned here.
 */
import { X509Certificate } from 'node:crypto'

const DER_SEQUENCE = 0x30

/**
 * Extracts the blocks with the given label, such as `CERTIFICATE`. Like Go's encoding/pem, it skips other blocks,
 * malformed blocks and surrounding text.
 * @returns the DER of each block
 */
export function decodePem (text: string, label: string): Buffer[] {
  return text.split(`-----BEGIN ${label}-----`).slice(1).flatMap(block => {
    const end = block.indexOf(`-----END ${label}-----`)
    const body = block.slice(0, end)
    if (end === -1 || /[^A-Za-z0-9+/=\s]/.test(body)) return []
    const der = Buffer.from(body, 'base64')
    // @peculiar/x509 would parse any other content as PEM again.
    return der[0] === DER_SEQUENCE ? [der] : []
  })
}

/** Returns only the certificates of a PEM file. Combined files, such as Vault's `pem_bundle`, also contain the key. */
export function certificatesOnly (text: string): string {
  return decodePem(text, 'CERTIFICATE').map(der => {
    const body = der.toString('base64').replace(/.{1,64}/g, '$&\n')
    return `-----BEGIN CERTIFICATE-----\n${body}-----END CERTIFICATE-----\n`
  }).join('')
}

/** Parses the certificates in a PEM file, skipping invalid ones as Go's `AppendCertsFromPEM` does. */
export function parseBundle (bundle: string): X509Certificate[] {
  return decodePem(bundle, 'CERTIFICATE').flatMap(der => {
    try {
      const cert = new X509Certificate(der)
      // Node decodes the key on first access, and throws if it is malformed.
      return cert.publicKey.type === 'public' ? cert : []
    } catch {
      return []
    }
  })
}
