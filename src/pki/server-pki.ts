/**
 * Selects the CAs that a server uses. A standalone cluster gets a generated PKI. A server that is attached to an
 * existing cluster sends joiners that cluster's CAs, if it has them. It never sends a CA that it generated only for its
 * API certificate.
 */
import { join } from 'node:path'
import { openCaFiles, NO_CA_FILES } from './ca-files.ts'
import type { CaFiles } from './ca-files.ts'
import type { CertifiedKey } from './certificates.ts'
import { readPair } from './files.ts'
import type { KeyPairPaths } from './files.ts'
import { clusterCaFiles, ensureCa, ensurePki, etcdCaFiles, locateCas } from './layout.ts'

export interface ServerPki {
  /** Issues the API certificate, unless one is configured. */
  readonly serverCa: CertifiedKey
  readonly serverCaFile: string
  /** Issues member certificates. Undefined if the server does not have its key. */
  readonly etcdCa: CertifiedKey | undefined
  readonly etcdCaFile: string
  /** The CAs that are sent to joiners. */
  readonly caFiles: CaFiles
  /** A CA key that all servers of the cluster share, used to seal tokens. Undefined if the server has none. */
  readonly caKeyFile: string | undefined
}

/** The paths of the CAs that a member received by joining with a `--with-ca-keys` token. */
export interface ReceivedCas {
  readonly etcdCa: KeyPairPaths
  /** Contains the cluster CA and service account key, if the admitting server had them. */
  readonly clusterPkiDir: string
}

/**
 * Loads or creates the server's CAs.
 * @param pkiDir the value of `--pki-dir`, if given
 * @param existing the cluster to serve; undefined for an embedded etcd
 * @throws PkiError if a file is invalid, or cannot be read or written
 */
export async function loadServerPki (
  dataDir: string,
  pkiDir: string | undefined,
  existing: { readonly access: { readonly ca?: string | undefined }, readonly receivedCas?: ReceivedCas } | undefined
): Promise<ServerPki> {
  const defaultDir = join(dataDir, 'pki')
  const dir = pkiDir ?? defaultDir
  const etcdCaFile = etcdCaFiles(dir).cert
  if (existing === undefined) {
    const { clusterCa, etcdCa } = await ensurePki(dir)
    return {
      serverCa: clusterCa,
      serverCaFile: clusterCaFiles(dir).cert,
      etcdCa,
      etcdCaFile,
      caFiles: openCaFiles(dir, { cluster: clusterCaFiles(dir), etcd: etcdCaFiles(dir) }),
      caKeyFile: etcdCaFiles(dir).key
    }
  }
  const received = existing.receivedCas
  const etcdCa = pkiDir === undefined && received !== undefined ? await readPair(received.etcdCa) : undefined
  if (received !== undefined && etcdCa !== undefined) {
    const cluster = clusterCaFiles(received.clusterPkiDir)
    const caFiles = openCaFiles(received.clusterPkiDir, { cluster, etcd: received.etcdCa })
    // Use the same issuer as the first server, so that one join token works with both.
    const clusterCa = await caFiles.readClusterCa()
    return {
      serverCa: clusterCa ?? etcdCa,
      serverCaFile: clusterCa === undefined ? received.etcdCa.cert : cluster.cert,
      etcdCa,
      etcdCaFile: received.etcdCa.cert,
      caFiles,
      caKeyFile: received.etcdCa.key
    }
  }
  const locations = pkiDir === undefined ? undefined : await locateCas(pkiDir, existing.access.ca)
  const serverCaFiles = locations?.cluster ?? clusterCaFiles(defaultDir)
  const caFiles = locations === undefined ? NO_CA_FILES : openCaFiles(dir, locations)
  return {
    serverCa: await ensureCa(serverCaFiles, 'lockkeeper-ca'),
    serverCaFile: serverCaFiles.cert,
    etcdCa: await caFiles.readEtcdCa(),
    etcdCaFile: locations?.etcd?.cert ?? etcdCaFile,
    caFiles,
    caKeyFile: (locations?.etcd ?? locations?.cluster)?.key
  }
}
