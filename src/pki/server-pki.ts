/**
 * Chooses the CAs of a server. For a cluster of our own we make the PKI. An existing cluster has its own: joiners are
 * handed that or nothing, never the CA that we made for our HTTPS certificate.
 */
import { join } from 'node:path'
import { openCaFiles, NO_CA_FILES } from './ca-files.ts'
import type { CaFiles } from './ca-files.ts'
import type { CertifiedKey } from './certificates.ts'
import { readPair } from './files.ts'
import type { PairFiles } from './files.ts'
import { clusterCaFiles, ensureCa, ensurePki, etcdCaFiles, locateCas } from './layout.ts'

export interface ServerPki {
  /** Issues our HTTPS certificate, unless one is configured. */
  readonly serverCa: CertifiedKey
  readonly serverCaFile: string
  /** Issues the certificates of our own etcd. */
  readonly etcdCa: CertifiedKey | undefined
  readonly etcdCaFile: string
  /** What joiners are handed. */
  readonly caFiles: CaFiles
  /** One of the keys that are handed out, the same for all servers of the cluster; undefined where there is none. */
  readonly caKeyFile: string | undefined
}

/** Where a member keeps what it was handed by a token made for that. */
export interface ReceivedCas {
  readonly etcdCa: PairFiles
  /** Has the cluster's CA and service account key, if the first server had them. */
  readonly clusterPkiDir: string
}

/**
 * @param pkiDir `--pki-dir`, if given
 * @param existing the cluster to serve; undefined for an embedded etcd
 * @throws PkiError
 */
export async function loadServerPki (
  dataDir: string,
  pkiDir: string | undefined,
  existing: { readonly access: { readonly ca?: string | undefined }, readonly receivedCas?: ReceivedCas } | undefined
): Promise<ServerPki> {
  const ownDir = join(dataDir, 'pki')
  const dir = pkiDir ?? ownDir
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
  const joined = existing.receivedCas
  const etcdCa = pkiDir === undefined && joined !== undefined ? await readPair(joined.etcdCa) : undefined
  if (joined !== undefined && etcdCa !== undefined) {
    const cluster = clusterCaFiles(joined.clusterPkiDir)
    const handedOut = openCaFiles(joined.clusterPkiDir, { cluster, etcd: joined.etcdCa })
    // The first server's certificate is from this one: joiners must be able to use either server with one token.
    const clusterCa = await handedOut.readClusterCa()
    return {
      serverCa: clusterCa ?? etcdCa,
      serverCaFile: clusterCa === undefined ? joined.etcdCa.cert : cluster.cert,
      etcdCa,
      etcdCaFile: joined.etcdCa.cert,
      caFiles: handedOut,
      caKeyFile: joined.etcdCa.key
    }
  }
  const found = pkiDir === undefined ? undefined : await locateCas(pkiDir, existing.access.ca)
  const serverCaFiles = found?.cluster ?? clusterCaFiles(ownDir)
  const handedOut = found === undefined ? NO_CA_FILES : openCaFiles(dir, found)
  return {
    serverCa: await ensureCa(serverCaFiles, 'lockkeeper-ca'),
    serverCaFile: serverCaFiles.cert,
    etcdCa: await handedOut.readEtcdCa(),
    etcdCaFile: found?.etcd?.cert ?? etcdCaFile,
    caFiles: handedOut,
    caKeyFile: (found?.etcd ?? found?.cluster)?.key
  }
}
