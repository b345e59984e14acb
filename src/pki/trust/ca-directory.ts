/** Finds or creates the CAs in a directory that is not a member's. */
import { existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { errorMessage, hasErrorCode, UsageError } from '../../lib/errors.ts'
import { chainsTo } from '../authority.ts'
import { createCa } from '../certificates.ts'
import type { CertifiedKey } from '../certificates.ts'
import { findPair } from '../discovery.ts'
import { PkiError, readFileIfExists, readPair, writePublic, writeSecret } from '../files.ts'
import type { KeyPairPaths } from '../files.ts'
import { etcdCaFiles } from './layout.ts'

/** The files of the CAs whose keys are available. */
export interface CaLocations {
  readonly cluster: KeyPairPaths | undefined
  readonly etcd: KeyPairPaths | undefined
}

/**
 * Locates the CAs in a directory that another tool manages. A certificate without a key is an external CA, as in
 * kubeadm. Without an `etcd` subdirectory, the top-level CA is also the etcd CA if it chains to `etcdBundle`.
 * @param etcdBundle the path of `--etcd-ca`, or its content
 * @throws UsageError if the directory has no CA key
 * @throws PkiError if files cannot be read, or a key does not match its certificate
 */
export async function locateCas (pkiDir: string, etcdBundle: string | Buffer | undefined): Promise<CaLocations> {
  const etcdDir = join(pkiDir, 'etcd')
  // `findPair` treats an inaccessible directory as empty, so surface permission errors first.
  await pathExists(etcdCaFiles(pkiDir).key)
  const found = { cluster: findPair(pkiDir, 'ca'), etcd: findPair(etcdDir, 'ca') }
  if (found.cluster === undefined && found.etcd === undefined) {
    throw new UsageError(`--pki-dir: no CA key (ca.key, ca-key.pem or tls.key) found in ${pkiDir} or ${etcdDir}`,
      { hint: 'With an external CA, omit --pki-dir and give each joiner its certificates with --cert-dir' })
  }
  if (found.cluster === undefined || etcdBundle === undefined || await pathExists(etcdDir)) return found
  const ca = await readPair(found.cluster)
  const bundle = typeof etcdBundle === 'string' ? await readFileIfExists(etcdBundle) ?? '' : etcdBundle.toString()
  return ca !== undefined && chainsTo(ca.cert, bundle) ? { ...found, etcd: found.cluster } : found
}

/**
 * Loads a CA, or creates it if neither file exists.
 * @throws PkiError if the pair is incomplete or mismatched, or a file cannot be read or written
 */
export async function ensureCa (files: KeyPairPaths, commonName: string): Promise<CertifiedKey> {
  await finishCreatingCa(files)
  const found = await readPair(files)
  if (found !== undefined) return found
  const created = await createCa(commonName)
  // Two files cannot appear at once. Writing the key is the commit, so its certificate must be on disk by then.
  await writePublic(pendingCertPath(files), created.cert)
  await writeSecret(files.key, created.key)
  await finishCreatingCa(files)
  return created
}

/** Puts the certificate in place that an interrupted {@link ensureCa} has left beside its key. */
export async function finishCreatingCa (files: KeyPairPaths): Promise<void> {
  const pendingPath = pendingCertPath(files)
  const isUnfinished = existsSync(pendingPath) && existsSync(files.key) && !existsSync(files.cert)
  if (isUnfinished) await durable.rename(pendingPath, files.cert)
}

function pendingCertPath ({ cert }: KeyPairPaths): string {
  return `${cert}.pending`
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
