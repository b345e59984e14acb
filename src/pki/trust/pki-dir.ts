/** Reads the CAs that an operator provides with `--pki-dir`, and generates the others. */
import { createPrivateKey, createPublicKey, generateKeyPair } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { UsageError } from '../../lib/errors.ts'
import { createCa } from '../certificates.ts'
import type { CertifiedKey } from '../certificates.ts'
import { findCaBundle, findPair } from '../discovery.ts'
import { PkiError, readFileIfExists, readPair } from '../files.ts'
import type { KeyPairPaths } from '../files.ts'
import { ensureCa, finishCreatingCa, locateCas } from './ca-directory.ts'
import { clusterCaFiles, etcdCaFiles, serviceAccountFiles } from './layout.ts'
import { listSigners, NO_TRUST } from './trust.ts'
import type { ClusterPki } from './trust.ts'
import { findCaProblem, withoutTransition } from './validation.ts'

/** A certificate file in `--pki-dir`. */
export interface OfferedCa {
  readonly file: string
  /** In PEM, in any order. */
  readonly bundle: string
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
  const { etcdCa, clusterCa } = pkiDir === undefined ? {} : await readCas(pkiDir)
  const saKeyFile = pkiDir === undefined ? undefined : findServiceAccountKey(pkiDir)
  const saKey = (saKeyFile && await readFileIfExists(saKeyFile)) ?? await generateServiceAccountKey()
  return {
    etcdCa: etcdCa ?? await createCa(`etcd-ca${suffix}`),
    clusterCa: {
      ...clusterCa ?? await createCa(`kubernetes-ca${suffix}`),
      saKey,
      saPub: derivePublicKey(saKey, saKeyFile)
    }
  }
}

/** A member's own directory has that key beside its cluster CA. */
function findServiceAccountKey (pkiDir: string): string | undefined {
  return [pkiDir, join(pkiDir, 'cluster')].map(directory => serviceAccountFiles(directory).key).find(existsSync)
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
  const { clusterCa } = await readCas(pkiDir)
  return clusterCa ?? ensureCa((await locateBootstrapCas(pkiDir)).cluster, 'kubernetes-ca')
}

/** Falls back to the standard paths, so that a certificate without its key is an error rather than being ignored. */
async function locateBootstrapCas (pkiDir: string): Promise<Record<'cluster' | 'etcd', KeyPairPaths>> {
  const { cluster = clusterCaFiles(pkiDir), etcd = etcdCaFiles(pkiDir) } = await locateCas(pkiDir, undefined)
  return existsSync(etcd.cert) ? { cluster, etcd } : { cluster: clusterCaFiles(join(pkiDir, 'cluster')), etcd: cluster }
}

/** Reads and validates the CAs that are there. The directory may be that of a node in the middle of a rotation. */
export async function readCas (pkiDir: string): Promise<Partial<Record<keyof ClusterPki, CertifiedKey | undefined>>> {
  const files = await locateBootstrapCas(pkiDir)
  const stored = { ca: await readPair(files.etcd), clusterCa: await readPair(files.cluster) }
  const { ca, clusterCa } = withoutTransition(stored)
  const etcdProblem = findCaProblem({ ...NO_TRUST, ca })
  if (etcdProblem !== undefined) throw new PkiError(`cannot use ${files.etcd.cert}: ${etcdProblem}`)
  const clusterProblem = findCaProblem({ ...NO_TRUST, clusterCa })
  if (clusterProblem !== undefined) throw new PkiError(`cannot use ${files.cluster.cert}: ${clusterProblem}`)
  return { etcdCa: listSigners(ca)[0], clusterCa: listSigners(clusterCa)[0] }
}

/**
 * Reads the certificates in a directory that has the layout of k0s, or that of a member. It need not have their keys.
 * @throws UsageError if there is none
 */
export async function readOfferedCas (pkiDir: string): Promise<OfferedCa[]> {
  const offered: OfferedCa[] = []
  for (const directory of [pkiDir, join(pkiDir, 'etcd'), join(pkiDir, 'cluster')]) {
    const file = findPair(directory, 'ca')?.cert ?? findCaBundle(directory)
    const bundle = await readFileIfExists(file)
    if (bundle !== undefined) offered.push({ file, bundle })
  }
  if (offered.length > 0) return offered
  throw new UsageError(`--pki-dir: no CA certificate (ca.crt or ca.pem) found in ${pkiDir}`)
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
