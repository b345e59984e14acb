/** Locally issued leaf certificates, which are stored on disk and reissued when needed. */
import { hostname, networkInterfaces } from 'node:os'
import { issueCertificate, renewalCause } from './certificates.ts'
import type { CertifiedKey, LeafRequest } from './certificates.ts'
import { PkiError, readPair, writePair } from './files.ts'
import type { KeyPairPaths } from './files.ts'

/**
 * Returns the certificate on disk, reissuing it first if it is missing, invalid or due for renewal.
 * @throws PkiError if it cannot be written
 */
export async function ensureLeaf (files: KeyPairPaths, ca: CertifiedKey, request: LeafRequest): Promise<CertifiedKey> {
  let existing: CertifiedKey | undefined
  try {
    existing = await readPair(files)
  } catch (error) {
    // Unlike a CA, an unusable leaf can safely be replaced.
    if (!(error instanceof PkiError)) throw error
  }
  if (existing !== undefined && renewalCause(existing, ca.cert, request.names) === undefined) return existing
  const issued = await issueCertificate(ca, request)
  await writePair(files, issued)
  return issued
}

/** Returns the subject alternative names for this host: its host name, its addresses and `configured`. */
export function localNames (configured: readonly string[]): string[] {
  const addresses = Object.values(networkInterfaces()).flatMap(list => list ?? [])
    // Link-local addresses need a zone, which a certificate cannot hold.
    .filter(({ address }) => !address.toLowerCase().startsWith('fe80:'))
    .map(({ address }) => address)
  const names = ['localhost', '127.0.0.1', '::1', hostname().toLowerCase(), ...addresses, ...configured]
  return [...new Set(names.filter(isValidSan))]
}

/** The kernel allows characters in a host name that are invalid in a certificate. */
function isValidSan (name: string): boolean {
  return /^[\w.:*-]+$/.test(name)
}
