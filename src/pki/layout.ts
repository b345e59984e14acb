/**
 * The CA files that a cluster shares, in k0s's layout: `ca.{crt,key}` (the cluster CA, which also issues the API
 * certificate), `sa.{key,pub}` (the service account key pair) and `etcd/ca.{crt,key}` (the etcd CA).
 */
import { createPrivateKey, createPublicKey, generateKeyPair } from 'node:crypto'
import { rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { errorMessage, hasErrorCode, UsageError } from '../lib/errors.ts'
import { chainsTo } from './authority.ts'
import { createCa } from './certificates.ts'
import type { CertifiedKey } from './certificates.ts'
import { findPair } from './discovery.ts'
import { PkiError, readFileIfExists, readPair, writePair, writePublic, writeSecret } from './files.ts'
import type { KeyPairPaths } from './files.ts'

/** Returns the paths of the cluster CA. */
export function clusterCaFiles (pkiDir: string): KeyPairPaths {
  return { cert: join(pkiDir, 'ca.crt'), key: join(pkiDir, 'ca.key') }
}

/** Returns the paths of the etcd CA. */
export function etcdCaFiles (pkiDir: string): KeyPairPaths {
  return { cert: join(pkiDir, 'etcd', 'ca.crt'), key: join(pkiDir, 'etcd', 'ca.key') }
}

/** Returns the paths of the service account key pair. */
export function serviceAccountFiles (pkiDir: string): { readonly key: string, readonly pub: string } {
  return { key: join(pkiDir, 'sa.key'), pub: join(pkiDir, 'sa.pub') }
}

export interface Pki {
  readonly clusterCa: CertifiedKey
  readonly etcdCa: CertifiedKey
}

/**
 * Loads the PKI of a standalone cluster, creating any missing parts.
 * @throws PkiError if a pair is incomplete or mismatched, or a file cannot be read or written
 */
export async function ensurePki (pkiDir: string): Promise<Pki> {
  if (await pathExists(pkiDir)) return await ensureFiles(pkiDir)
  // Build in a staging directory and rename it, so that a crash cannot leave a partial PKI.
  const stagingDir = `${pkiDir}.new`
  try {
    await rm(stagingDir, { recursive: true, force: true })
    const pki = await ensureFiles(stagingDir)
    await rename(stagingDir, pkiDir)
    return pki
  } catch (error) {
    if (error instanceof PkiError) throw error
    throw new PkiError(`cannot write to ${dirname(pkiDir)}: ${errorMessage(error)}`, { cause: error })
  }
}

async function ensureFiles (pkiDir: string): Promise<Pki> {
  const clusterCa = await ensureCa(clusterCaFiles(pkiDir), 'kubernetes-ca')
  await ensureServiceAccountKey(pkiDir)
  return { clusterCa, etcdCa: await ensureCa(etcdCaFiles(pkiDir), 'etcd-ca') }
}

/** The files of the CAs whose keys are available. */
export interface CaLocations {
  readonly cluster: KeyPairPaths | undefined
  readonly etcd: KeyPairPaths | undefined
}

/**
 * Locates the CAs in a directory that another tool manages. A certificate without a key is an external CA, as in
 * kubeadm. Without an `etcd` subdirectory, the top-level CA is also the etcd CA if it chains to `etcdBundleFile`.
 * @param etcdBundleFile the value of `--etcd-ca`
 * @throws UsageError if the directory has no CA key
 * @throws PkiError if files cannot be read, or a key does not match its certificate
 */
export async function locateCas (pkiDir: string, etcdBundleFile: string | undefined): Promise<CaLocations> {
  const etcdDir = join(pkiDir, 'etcd')
  // `findPair` treats an inaccessible directory as empty, so surface permission errors first.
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

/**
 * Loads a CA, or creates it if neither file exists.
 * @throws PkiError if the pair is incomplete or mismatched, or a file cannot be read or written
 */
export async function ensureCa (files: KeyPairPaths, commonName: string): Promise<CertifiedKey> {
  const found = await readPair(files)
  if (found !== undefined) return found
  const created = await createCa(commonName)
  await writePair(files, created)
  return created
}

/** Creates the key that Kubernetes signs service account tokens with. Uses RSA, as k0s and kubeadm do. */
async function ensureServiceAccountKey (pkiDir: string): Promise<void> {
  const files = serviceAccountFiles(pkiDir)
  const [key, pub] = await Promise.all([readFileIfExists(files.key), readFileIfExists(files.pub)])
  if (key !== undefined && pub !== undefined) {
    if (keysMatch(key, pub)) return
    throw new PkiError(`${files.pub} and ${files.key}: the public key does not match the private key`)
  }
  if (pub !== undefined) {
    throw new PkiError(`${files.key} is missing, but ${files.pub} exists. Restore the private key, ` +
      'or remove the public key to generate a new pair')
  }
  // The public key can be derived from the private one.
  if (key !== undefined) {
    await writePublic(files.pub, derivePublicKey(key))
    return
  }
  const created = await promisify(generateKeyPair)('rsa', {
    modulusLength: 2048,
    privateKeyEncoding: { type: 'pkcs1', format: 'pem' },
    publicKeyEncoding: { type: 'spki', format: 'pem' }
  })
  await writeSecret(files.key, created.privateKey)
  await writePublic(files.pub, created.publicKey)
}

function derivePublicKey (key: string): string {
  try {
    return createPublicKey(createPrivateKey(key)).export({ type: 'spki', format: 'pem' }).toString()
  } catch (cause) {
    throw new PkiError('sa.key is not a PEM private key', { cause })
  }
}

function keysMatch (key: string, pub: string): boolean {
  try {
    return createPublicKey(pub).equals(createPublicKey(createPrivateKey(key)))
  } catch {
    return false // A malformed key matches nothing.
  }
}

async function pathExists (path: string): Promise<boolean> {
  try {
    await stat(path)
    return true
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT')) return false
    throw new PkiError(`cannot read ${path}: ${errorMessage(error)}`, { cause: error })
  }
}
