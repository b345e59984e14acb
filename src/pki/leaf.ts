/** Locally issued leaf certificates, which are stored on disk and reissued when needed. */
import { createPrivateKey, createPublicKey } from 'node:crypto'
import { hostname, networkInterfaces } from 'node:os'
import { chainsTo, extractIntermediates, isSignedBy } from './authority.ts'
import { generateLeafKey, renewalCause, signCertificate } from './certificates.ts'
import type { CertifiedKey, LeafRequest } from './certificates.ts'
import { PkiError, readFileIfExists, readPair, writePair, writePublic } from './files.ts'
import type { KeyPairPaths } from './files.ts'
import { parseBundle } from './pem.ts'

/**
 * Returns the certificate on disk, reissuing it first if it is missing, invalid or due for renewal.
 * @param newKey a PEM key that replaces the one on disk, whatever the state of the certificate
 * @throws PkiError if it cannot be written
 */
export async function ensureLeaf (
  files: KeyPairPaths, ca: CertifiedKey, request: LeafRequest, newKey?: string
): Promise<CertifiedKey> {
  await updateChain(files.cert, ca.cert)
  const existing = await readPair(files).catch((error: unknown) => {
    // Unlike a CA, an unusable leaf can safely be replaced.
    if (!(error instanceof PkiError)) throw error
    return undefined
  })
  const isCurrent = existing !== undefined && renewalCause(existing, ca.cert, request) === undefined
  if (isCurrent && newKey === undefined) return existing
  const reusableKey = await findReusableKey(files, ca.cert)
  const key = newKey ?? reusableKey ?? await generateLeafKey()
  const issued = { cert: await signCertificate(ca, createPublicKey(key), request), key }
  await (key === reusableKey ? writePublic(files.cert, issued.cert) : writePair(files, issued))
  return issued
}

/**
 * Gives a certificate of a CA the intermediates that a new one would get from its PEM bundle. That needs no key. A
 * certificate that is unreadable, or from another CA, is left for its renewal.
 * @throws PkiError if it cannot be written
 */
export async function updateChain (certFile: string, bundle: string): Promise<void> {
  const updated = await readWithNewChain(certFile, bundle)
  if (updated !== undefined) await writePublic(certFile, updated)
}

/** Returns what {@link updateChain} would write, or undefined if it would change nothing. */
export async function readWithNewChain (certFile: string, bundle: string): Promise<string | undefined> {
  const [leaf, ...intermediates] = parseBundle(await readFileIfExists(certFile).catch(() => undefined) ?? '')
  const [ca] = parseBundle(bundle)
  if (leaf === undefined || ca === undefined || !isSignedBy(leaf, ca)) return undefined
  const chain = extractIntermediates(bundle)
  return intermediates.join('') === chain ? undefined : String(leaf) + chain
}

/**
 * Returns the key on disk, unless it is unusable or its certificate is from another CA. etcd rereads both files at
 * every handshake, and two files cannot be replaced atomically. Concurrent renewals that keep the key agree on it.
 */
export async function findReusableKey (files: KeyPairPaths, caCert: string): Promise<string | undefined> {
  const pair = await readPair(files).catch(() => undefined)
  if (pair !== undefined) return chainsTo(pair.cert, caCert) ? pair.key : undefined
  const cert = await readFileIfExists(files.cert).catch(() => undefined) ?? ''
  const key = await readFileIfExists(files.key).catch(() => undefined) ?? ''
  const isFromOtherCa = parseBundle(cert).length > 0 && !chainsTo(cert, caCert)
  return !isFromOtherCa && isP256Key(key) ? key : undefined
}

/** Reports whether text is a PEM key of the type that `generateLeafKey` generates. */
function isP256Key (key: string): boolean {
  try {
    return createPrivateKey(key).asymmetricKeyDetails?.namedCurve === 'prime256v1'
  } catch {
    return false
  }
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
