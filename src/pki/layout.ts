/**
 * The CA files that a cluster shares, in k0s's layout: `ca.{crt,key}` (the cluster's CA, which also issues our HTTPS
 * certificate), `sa.{key,pub}` (service accounts), `etcd/ca.{crt,key}`.
 */
import { createPrivateKey, createPublicKey, generateKeyPair } from 'node:crypto'
import { rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { chainsTo } from './authority.ts'
import { createCa } from './certificates.ts'
import type { CertifiedKey } from './certificates.ts'
import { findPair } from './discovery.ts'
import { PkiError, readFileIfExists, readPair, writePair, writePublic, writeSecret } from './files.ts'
import type { PairFiles } from './files.ts'
import { UsageError } from '../lib/errors.ts'

export function clusterCaFiles (pkiDir: string): PairFiles {
  return { cert: join(pkiDir, 'ca.crt'), key: join(pkiDir, 'ca.key') }
}

export function etcdCaFiles (pkiDir: string): PairFiles {
  return { cert: join(pkiDir, 'etcd', 'ca.crt'), key: join(pkiDir, 'etcd', 'ca.key') }
}

export function serviceAccountFiles (pkiDir: string): { readonly key: string, readonly pub: string } {
  return { key: join(pkiDir, 'sa.key'), pub: join(pkiDir, 'sa.pub') }
}

export interface Pki {
  readonly clusterCa: CertifiedKey
  readonly etcdCa: CertifiedKey
}

/**
 * Reads the PKI of a cluster of our own, and makes what is missing.
 * @throws PkiError for half a pair, a mismatch, or a file that cannot be read or written
 */
export async function ensurePki (pkiDir: string): Promise<Pki> {
  if (await pathExists(pkiDir)) return await ensureFiles(pkiDir)
  // Made elsewhere and then renamed: a start that is killed half-way must not leave half a PKI.
  const aside = `${pkiDir}.new`
  try {
    await rm(aside, { recursive: true, force: true })
    const pki = await ensureFiles(aside)
    await rename(aside, pkiDir)
    return pki
  } catch (error) {
    if (error instanceof PkiError) throw error
    const why = error instanceof Error ? error.message : String(error)
    throw new PkiError(`${dirname(pkiDir)} cannot be written: ${why}`)
  }
}

async function ensureFiles (pkiDir: string): Promise<Pki> {
  const clusterCa = await ensureCa(clusterCaFiles(pkiDir), 'kubernetes-ca')
  await ensureServiceAccountKey(pkiDir)
  return { clusterCa, etcdCa: await ensureCa(etcdCaFiles(pkiDir), 'etcd-ca') }
}

/** The files of the CAs whose keys are available. */
export interface CaLocations {
  readonly cluster: PairFiles | undefined
  readonly etcd: PairFiles | undefined
}

/**
 * Locates the CAs in a directory that another tool manages. A certificate without a key is an external CA, as in
 * kubeadm. Without an `etcd` subdirectory, the top-level CA also serves as etcd's if it chains to `etcdBundleFile`.
 * @param etcdBundleFile `--etcd-ca`
 * @throws UsageError if the directory has no CA key
 * @throws PkiError if files cannot be read, or a key does not match its certificate
 */
export async function locateCas (pkiDir: string, etcdBundleFile: string | undefined): Promise<CaLocations> {
  const etcdDir = join(pkiDir, 'etcd')
  // `findPair` cannot tell a missing file from a directory that may not be searched. This throws for the latter.
  await pathExists(etcdCaFiles(pkiDir).key)
  const found = { cluster: findPair(pkiDir, 'ca'), etcd: findPair(etcdDir, 'ca') }
  if (found.cluster === undefined && found.etcd === undefined) {
    throw new UsageError(`--pki-dir: no CA key (ca.key, ca-key.pem or tls.key) found in ${pkiDir} or ${etcdDir}. ` +
      'With an external CA, omit --pki-dir and give each joiner its certificates with --cert-dir')
  }
  if (found.cluster === undefined || etcdBundleFile === undefined || await pathExists(etcdDir)) return found
  const [ca, bundle = ''] = await Promise.all([readPair(found.cluster), readFileIfExists(etcdBundleFile)])
  return ca !== undefined && chainsTo(ca.cert, bundle) ? { ...found, etcd: found.cluster } : found
}

/** @throws PkiError for half a pair, a mismatch, or a file that cannot be read or written */
export async function ensureCa (files: PairFiles, commonName: string): Promise<CertifiedKey> {
  const found = await readPair(files)
  if (found !== undefined) return found
  const made = await createCa(commonName)
  await writePair(files, made)
  return made
}

/** Kubernetes signs service account tokens with this key. RSA, as k0s and kubeadm make it. */
async function ensureServiceAccountKey (pkiDir: string): Promise<void> {
  const files = serviceAccountFiles(pkiDir)
  const [key, pub] = await Promise.all([readFileIfExists(files.key), readFileIfExists(files.pub)])
  if (key !== undefined && pub !== undefined) {
    if (keysMatch(key, pub)) return
    throw new PkiError(`${files.pub} and ${files.key}: the public key does not match the private key`)
  }
  if (pub !== undefined) {
    throw new PkiError(`${files.key} is missing, but ${files.pub} exists: restore it, ` +
      'or move the other one away to create both again')
  }
  // The public key can be derived from the private one.
  if (key !== undefined) {
    await writePublic(files.pub, derivePublicKey(key))
    return
  }
  const made = await promisify(generateKeyPair)('rsa', {
    modulusLength: 2048,
    privateKeyEncoding: { type: 'pkcs1', format: 'pem' },
    publicKeyEncoding: { type: 'spki', format: 'pem' }
  })
  await writeSecret(files.key, made.privateKey)
  await writePublic(files.pub, made.publicKey)
}

function derivePublicKey (key: string): string {
  try {
    return createPublicKey(createPrivateKey(key)).export({ type: 'spki', format: 'pem' }).toString()
  } catch {
    throw new PkiError('sa.key is not a PEM private key')
  }
}

function keysMatch (key: string, pub: string): boolean {
  try {
    return createPublicKey(pub).equals(createPublicKey(createPrivateKey(key)))
  } catch {
    return false
  }
}

async function pathExists (path: string): Promise<boolean> {
  try {
    await stat(path)
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return false
    throw new PkiError(`${path} cannot be read: ${error instanceof Error ? error.message : String(error)}`)
  }
}
