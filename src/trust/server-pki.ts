/**
 * Selects the CAs that a server uses: those that the local member holds, or those in `--pki-dir`. A server never sends
 * joiners a CA that it generated only for its API certificate.
 */
import { join } from 'node:path'
import { LockkeeperError } from '../lib/errors.ts'
import { isSameCa } from '../pki/authority.ts'
import type { CertifiedKey } from '../pki/certificates.ts'
import { PkiError, readPair } from '../pki/files.ts'
import type { KeyPairPaths } from '../pki/files.ts'
import { openCaFiles } from './ca-files.ts'
import type { CaFiles } from './ca-files.ts'
import { clusterCaFiles, ensureCa, etcdCaFiles, locateCas } from './layout.ts'
import type { CaLocations } from './layout.ts'

/** The CAs that a server shares with its cluster. */
export interface SharedPki {
  /** Issues member certificates. Undefined if the server does not have its key. */
  readonly etcdCa: CertifiedKey | undefined
  readonly etcdCaFile: string
  /** The CAs that are sent to joiners. */
  readonly caFiles: CaFiles
  /** A CA key that all servers of the cluster share, used to seal tokens. Undefined if the server has none. */
  readonly caKeyFile: string | undefined
}

export interface ServerPki extends SharedPki {
  /** Issues the API certificate, unless one is configured. */
  readonly serverCa: CertifiedKey
  readonly serverCaFile: string
}

/** The paths of a member's CAs, if it bootstrapped the cluster or its token granted the CA keys. */
export interface MemberCas {
  readonly etcdCa: KeyPairPaths
  /** Contains the cluster CA and service account key, if the admitting server had them. */
  readonly clusterPkiDir: string
}

/**
 * Loads a member's CAs. All servers of a cluster then share one issuer, so that a join token works with any of them.
 * @throws PkiError if a file is invalid or cannot be read
 */
export async function loadMemberPki ({ etcdCa: etcdFiles, clusterPkiDir }: MemberCas): Promise<ServerPki> {
  const clusterFiles = clusterCaFiles(clusterPkiDir)
  const caFiles = openCaFiles(clusterPkiDir, { cluster: clusterFiles, etcd: etcdFiles })
  const [etcdCa, clusterCa] = await Promise.all([readPair(etcdFiles), caFiles.readClusterCa()])
  if (etcdCa === undefined) throw new PkiError(`${etcdFiles.cert} is missing`, { hint: 'Copy it from another node' })
  return {
    serverCa: clusterCa ?? etcdCa,
    serverCaFile: (clusterCa === undefined ? etcdFiles : clusterFiles).cert,
    etcdCa,
    etcdCaFile: etcdFiles.cert,
    caFiles: {
      readEtcdCa: async () => requireLoaded(await caFiles.readEtcdCa(), etcdCa),
      readClusterCa: async () => requireLoaded(await caFiles.readClusterCa(), clusterCa)
    },
    caKeyFile: etcdFiles.key
  }
}

/** A server accepts the tokens that the key from its start has sealed. Those must obtain nothing under another CA. */
function requireLoaded<Ca extends CertifiedKey> (ca: Ca | undefined, loaded: Ca | undefined): Ca | undefined {
  if (ca === undefined || loaded === undefined || isSameCa(ca.cert, loaded.cert)) return ca
  throw new LockkeeperError('this server\'s CAs have been replaced since it started', { code: 'CaFilesUnavailable' })
}

/**
 * Loads the CAs in `--pki-dir`. If there is no cluster CA, creates a CA for the API certificate.
 * @param pkiDir the value of `--pki-dir`, if given
 * @param etcdBundleFile the CA bundle that verifies etcd
 * @throws PkiError if a file is invalid, or cannot be read or written
 */
export async function loadServerPki (
  dataDir: string, pkiDir: string | undefined, etcdBundleFile: string | undefined
): Promise<ServerPki> {
  const defaultDir = join(dataDir, 'pki')
  const locations = pkiDir === undefined ? undefined : await locateCas(pkiDir, etcdBundleFile)
  const serverCaFiles = locations?.cluster ?? clusterCaFiles(defaultDir)
  return {
    serverCa: await ensureCa(serverCaFiles, 'lockkeeper-ca'),
    serverCaFile: serverCaFiles.cert,
    ...await loadSharedPki(pkiDir ?? defaultDir, locations)
  }
}

/**
 * Loads the CAs that were found in `pkiDir`, if any.
 * @throws PkiError if a file is invalid or cannot be read
 */
export async function loadSharedPki (pkiDir: string, locations: CaLocations | undefined): Promise<SharedPki> {
  const caFiles = openCaFiles(pkiDir, locations ?? { cluster: undefined, etcd: undefined })
  return {
    etcdCa: await caFiles.readEtcdCa(),
    etcdCaFile: (locations?.etcd ?? etcdCaFiles(pkiDir)).cert,
    caFiles,
    caKeyFile: (locations?.etcd ?? locations?.cluster)?.key
  }
}
