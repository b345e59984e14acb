/**
 * Selects the CAs that a server uses: those that the local member holds, or those in `--pki-dir`. A server never sends
 * joiners a CA that it generated only for its API certificate.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { LockkeeperError } from '../../lib/errors.ts'
import { isSameCa } from '../authority.ts'
import type { CertifiedKey } from '../certificates.ts'
import { PkiError, readFileIfExists, readPair } from '../files.ts'
import { ensureCa, locateCas } from './ca-directory.ts'
import type { CaLocations } from './ca-directory.ts'
import { openCaFiles, withTimeout } from './ca-files.ts'
import type { CaFiles } from './ca-files.ts'
import { clusterCaFiles, etcdCaFiles, locateMemberCas } from './layout.ts'
import type { MemberRoot } from './layout.ts'
import { NO_TRUST, requireIntact, selectApiIssuer, selectIssuer } from './trust.ts'
import type { Trust } from './trust.ts'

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
  /** Reports whether a member's CA keys are gone from its disk, as after it has left. */
  readonly isErased?: () => boolean
}

/**
 * Loads a member's CAs. All servers of a cluster then share one issuer, so that a join token works with any of them.
 * @param readTrust returns what the member trusts at the time of the call
 * @throws PkiError if a file is invalid or cannot be read
 */
export async function loadMemberPki (directory: MemberRoot, readTrust: () => Promise<Trust>): Promise<ServerPki> {
  const files = locateMemberCas(directory)
  const readIssuers = withTimeout(async () => {
    const trust = requireIntact(await readTrust())
    // A member without the CA keys gives the certificate of its client port the right chain by itself.
    const etcdCa = selectIssuer(trust, 'peer')
    if (etcdCa === undefined) throw new PkiError(`${files.etcd.key} is missing`, { hint: 'Copy it from another node' })
    return { etcdCa, clusterCa: selectApiIssuer(trust) }
  })
  const { etcdCa, clusterCa } = await readIssuers()
  return {
    serverCa: clusterCa ?? etcdCa,
    serverCaFile: (clusterCa === undefined ? files.etcd : files.cluster).cert,
    etcdCa,
    etcdCaFile: files.etcd.cert,
    caFiles: {
      readEtcdCa: async () => requireLoaded((await readIssuers()).etcdCa, etcdCa),
      readClusterCa: async () => requireLoaded((await readIssuers()).clusterCa, clusterCa)
    },
    caKeyFile: files.etcd.key,
    isErased: () => !existsSync(files.etcd.key)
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
 * Loads the CAs in a directory that another tool manages. See {@link locateCas}.
 * @throws UsageError if it has no CA key
 * @throws PkiError if a file is invalid or cannot be read
 */
export async function loadPkiDir (pkiDir: string, etcdBundle: Buffer | undefined): Promise<SharedPki> {
  return loadSharedPki(pkiDir, await locateCas(pkiDir, etcdBundle))
}

/** Loads the CAs that were found in `pkiDir`, if any. */
export async function loadSharedPki (pkiDir: string, locations: CaLocations | undefined): Promise<SharedPki> {
  const caFiles = openCaFiles(pkiDir, locations ?? { cluster: undefined, etcd: undefined })
  return {
    etcdCa: await caFiles.readEtcdCa(),
    etcdCaFile: (locations?.etcd ?? etcdCaFiles(pkiDir)).cert,
    caFiles,
    caKeyFile: (locations?.etcd ?? locations?.cluster)?.key
  }
}

/** The CAs in a server's `--pki-dir`, and their files. */
export interface ServerCas {
  readonly locations: CaLocations
  readonly clusterCa: CertifiedKey | undefined
  readonly etcdCa: CertifiedKey | undefined
}

/**
 * Reads `--pki-dir` as a server would, without creating anything.
 * @throws the same errors as {@link loadPkiDir}
 */
export async function readServerCas (pkiDir: string, etcdBundleFile: string | undefined): Promise<ServerCas> {
  const locations = await locateCas(pkiDir, etcdBundleFile)
  const clusterCa = locations.cluster && await readPair(locations.cluster)
  const etcdCa = locations.etcd && await readPair(locations.etcd)
  return { locations, clusterCa, etcdCa }
}

/** The fields of a server's state file that name its CA. */
export interface ServerCaPaths {
  readonly etcdCaFile?: string | undefined
  readonly caKeyFile?: string | undefined
}

/**
 * Returns the etcd CA that a server's state file names, if the server has its key.
 * @throws PkiError if a file is invalid or cannot be read
 */
export async function readServerTrust ({ etcdCaFile: cert, caKeyFile: key }: ServerCaPaths): Promise<Trust> {
  return { ...NO_TRUST, ca: cert === undefined || key === undefined ? undefined : await readPair({ cert, key }) }
}

/**
 * Reads the PEM key of a CA that the operator or a state file names.
 * @returns undefined if the file does not exist
 * @throws PkiError if it cannot be read
 */
export async function readCaKey (file: string | undefined): Promise<string | undefined> {
  return file === undefined ? undefined : readFileIfExists(file)
}
