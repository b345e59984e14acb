/** The keys that all nodes of a standalone cluster share. */
import { createPrivateKey, createPublicKey, generateKeyPair } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { validateCa } from '../pki/authority.ts'
import type { Usage } from '../pki/authority.ts'
import { createCa, MEMBER_PROFILE } from '../pki/certificates.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { findCaBundle, findPair } from '../pki/discovery.ts'
import { PkiError, readFileIfExists, readPair } from '../pki/files.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import type { ClusterCa } from './ca-files.ts'
import { clusterCaFiles, ensureCa, etcdCaFiles, finishCreatingCa, locateCas, serviceAccountFiles } from './layout.ts'

export interface ClusterPki {
  /** Issues member and client certificates. */
  readonly etcdCa: CertifiedKey
  /** Issues API certificates. Includes the service account key pair, which k0s controllers need. */
  readonly clusterCa: ClusterCa
}

/**
 * Generates the keys for a new cluster, without writing any files.
 * @param pkiDir a directory with existing keys to use instead. If it has a single CA, that becomes the etcd CA,
 *   and the cluster CA may be in its subdirectory `cluster`.
 * @param suffix ends the names of the CAs that are generated
 * @throws UsageError if `pkiDir` has no CA key
 * @throws PkiError if a file in `pkiDir` is unusable
 */
export async function createClusterPki (pkiDir?: string, suffix = ''): Promise<ClusterPki> {
  const locations = pkiDir === undefined ? undefined : await locateBootstrapCas(pkiDir)
  const saKeyFile = pkiDir === undefined ? undefined : serviceAccountFiles(pkiDir).key
  const saKey = (saKeyFile && await readFileIfExists(saKeyFile)) ?? await generateServiceAccountKey()
  return {
    etcdCa: await loadCa(locations?.etcd, MEMBER_PROFILE.usages) ?? await createCa(`etcd-ca${suffix}`),
    clusterCa: {
      ...await loadCa(locations?.cluster, ['server']) ?? await createCa(`kubernetes-ca${suffix}`),
      saKey,
      saPub: derivePublicKey(saKey, saKeyFile)
    }
  }
}

/**
 * Creates those CAs in a directory that {@link createClusterPki} would otherwise generate, and returns the cluster CA.
 * @throws UsageError if the directory has a CA without its key
 * @throws PkiError if a file is unusable
 */
export async function ensureClusterCas (pkiDir: string): Promise<CertifiedKey> {
  for (const files of [etcdCaFiles(pkiDir), clusterCaFiles(pkiDir), clusterCaFiles(join(pkiDir, 'cluster'))]) {
    await finishCreatingCa(files)
  }
  const hasCa = (dir: string): boolean => findPair(dir, 'ca') !== undefined || existsSync(findCaBundle(dir))
  // The etcd CA comes first. After a crash, a cluster CA on its own would be taken for it.
  if (!hasCa(pkiDir) && !hasCa(join(pkiDir, 'etcd'))) await ensureCa(etcdCaFiles(pkiDir), 'etcd-ca')
  const { cluster, etcd } = await locateBootstrapCas(pkiDir)
  await loadCa(etcd, MEMBER_PROFILE.usages)
  return await loadCa(cluster, ['server']) ?? ensureCa(cluster, 'kubernetes-ca')
}

/** Falls back to the standard paths, so that a certificate without its key is an error rather than being ignored. */
async function locateBootstrapCas (pkiDir: string): Promise<Record<'cluster' | 'etcd', KeyPairPaths>> {
  const { cluster = clusterCaFiles(pkiDir), etcd = etcdCaFiles(pkiDir) } = await locateCas(pkiDir, undefined)
  return existsSync(etcd.cert) ? { cluster, etcd } : { cluster: clusterCaFiles(join(pkiDir, 'cluster')), etcd: cluster }
}

async function loadCa (files: KeyPairPaths | undefined, usages: readonly Usage[]): Promise<CertifiedKey | undefined> {
  if (files === undefined) return undefined
  const ca = await readPair(files)
  const error = ca && validateCa(ca.cert, usages)
  if (error !== undefined) throw new PkiError(`cannot use ${files.cert}: ${error}`)
  return ca
}

/** Kubernetes signs service account tokens with this key. It is RSA, as in k0s and kubeadm. */
async function generateServiceAccountKey (): Promise<string> {
  const { privateKey } = await promisify(generateKeyPair)('rsa', { modulusLength: 2048 })
  return privateKey.export({ type: 'pkcs1', format: 'pem' }).toString()
}

function derivePublicKey (key: string, path = ''): string {
  try {
    return createPublicKey(createPrivateKey(key)).export({ type: 'spki', format: 'pem' }).toString()
  } catch (cause) {
    throw new PkiError(`cannot use ${path}: it is not a PEM private key`, { cause })
  }
}
