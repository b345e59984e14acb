/** Locally issued leaf certificates, which are stored on disk and reissued when needed. */
import { createPublicKey } from 'node:crypto'
import { hostname, networkInterfaces } from 'node:os'
import { chainsTo } from './authority.ts'
import { generateLeafKey, renewalCause, signCertificate } from './certificates.ts'
import type { CertifiedKey, LeafRequest } from './certificates.ts'
import { PkiError, readPair, writePair, writePublic } from './files.ts'
import type { KeyPairPaths } from './files.ts'

/**
 * Returns the certificate on disk, reissuing it first if it is missing, invalid or due for renewal.
 * @param newKey a PEM key that replaces the one on disk, whatever the state of the certificate
 * @throws PkiError if it cannot be written
 */
export async function ensureLeaf (
  files: KeyPairPaths, ca: CertifiedKey, request: LeafRequest, newKey?: string
): Promise<CertifiedKey> {
  const existing = await readPair(files).catch((error: unknown) => {
    // Unlike a CA, an unusable leaf can safely be replaced.
    if (!(error instanceof PkiError)) throw error
    return undefined
  })
  const isCurrent = existing !== undefined && renewalCause(existing, ca.cert, request) === undefined
  if (isCurrent && newKey === undefined) return existing
  const key = newKey ?? findReusableKey(existing, ca.cert) ?? await generateLeafKey()
  const issued = { cert: await signCertificate(ca, createPublicKey(key), request), key }
  await (issued.key === existing?.key ? writePublic(files.cert, issued.cert) : writePair(files, issued))
  return issued
}

/**
 * Returns the key to keep when a certificate is renewed under the same CA. etcd rereads both files at every handshake,
 * and two files cannot be replaced atomically. Keeping the key also makes concurrent renewals safe.
 */
export function findReusableKey (existing: CertifiedKey | undefined, caCert: string): string | undefined {
  return existing !== undefined && chainsTo(existing.cert, caCert) ? existing.key : undefined
}

/** Returns the subject alternative names for this host: its host name, its addresses and `configured`. */
export function localNames (configured: readonly string[]): string[] {
  return localPeerNames([hostname().toLowerCase(), ...configured])
}

/**
 * Like {@link localNames}, but without the host name. etcd accepts a peer from any address to which a name in its
 * certificate resolves, and dynamic DNS gives a host name to a clone of the machine.
 */
export function localPeerNames (configured: readonly string[]): string[] {
  const addresses = Object.values(networkInterfaces()).flatMap(list => list ?? [])
    // Link-local addresses need a zone, which a certificate cannot hold.
    .filter(({ address }) => !address.toLowerCase().startsWith('fe80:'))
    .map(({ address }) => address)
  const names = ['localhost', '127.0.0.1', '::1', ...addresses, ...configured]
  return [...new Set(names.filter(isValidSan))]
}

/** The kernel allows characters in a host name that are invalid in a certificate. */
function isValidSan (name: string): boolean {
  return /^[\w.:*-]+$/.test(name)
}
