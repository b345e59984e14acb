/** Certificates that are issued here, kept on disk, and replaced when they are outdated. */
import { hostname, networkInterfaces } from 'node:os'
import { issueCertificate, renewalCause } from './certificates.ts'
import type { CertifiedKey, LeafRequest } from './certificates.ts'
import { PkiError, readPair, writePair } from './files.ts'
import type { PairFiles } from './files.ts'

/**
 * @returns the certificate on disk if it is still good, else a new one in its place
 * @throws PkiError when it cannot be written
 */
export async function ensureLeaf (files: PairFiles, ca: CertifiedKey, request: LeafRequest): Promise<CertifiedKey> {
  let kept: CertifiedKey | undefined
  try {
    kept = await readPair(files)
  } catch (error) {
    // Unlike a CA, a broken pair is simply replaced.
    if (!(error instanceof PkiError)) throw error
  }
  if (kept !== undefined && renewalCause(kept, ca.cert, request.names) === undefined) return kept
  const made = await issueCertificate(ca, request)
  await writePair(files, made)
  return made
}

/** The names and addresses of this machine, and those configured. */
export function localNames (configured: readonly string[]): string[] {
  const addresses = Object.values(networkInterfaces()).flatMap(list => list ?? [])
    // Link-local addresses need a zone, which a certificate cannot hold.
    .filter(({ address }) => !address.toLowerCase().startsWith('fe80:'))
    .map(({ address }) => address)
  const names = ['localhost', '127.0.0.1', '::1', hostname().toLowerCase(), ...addresses, ...configured]
  return [...new Set(names.filter(isValidSan))]
}

/** A host name may contain characters that a certificate's names must not. */
function isValidSan (name: string): boolean {
  return /^[\w.:*-]+$/.test(name)
}
