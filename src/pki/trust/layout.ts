/**
 * Where the CA files are. Only the trust store opens them. `--pki-dir` has k0s's layout: `ca.{crt,key}` (the
 * cluster CA, which also issues the API certificate), `sa.{key,pub}` (the service account key pair) and
 * `etcd/ca.{crt,key}` (the etcd CA). A member has the etcd CA in `pki`, and the others in `pki/cluster`.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import * as durable from '../../lib/durable.ts'
import { pairPaths } from '../discovery.ts'
import type { KeyPairPaths } from '../files.ts'

/** Returns the paths of the cluster CA. */
export function clusterCaFiles (pkiDir: string): KeyPairPaths {
  return pairPaths(pkiDir, 'ca')
}

/** Returns the paths of the etcd CA. */
export function etcdCaFiles (pkiDir: string): KeyPairPaths {
  return pairPaths(join(pkiDir, 'etcd'), 'ca')
}

/** Returns the paths of the service account key pair. */
export function serviceAccountFiles (pkiDir: string): { readonly key: string, readonly pub: string } {
  return { key: join(pkiDir, 'sa.key'), pub: join(pkiDir, 'sa.pub') }
}

/** A member's directory. */
export interface MemberRoot {
  readonly path: string
}

interface MemberCaPaths extends Readonly<Record<'etcd' | 'cluster', KeyPairPaths>> {
  readonly pkiDir: string
  /** Exists only if the token granted the CA keys, as does the etcd CA's key. */
  readonly clusterDir: string
  readonly serviceAccount: ReturnType<typeof serviceAccountFiles>
  readonly rotation: string
}

/** Returns the paths of a member's CAs, which need not exist. */
export function locateMemberCas ({ path }: MemberRoot): MemberCaPaths {
  const pkiDir = join(path, 'pki')
  const clusterDir = join(pkiDir, 'cluster')
  return {
    pkiDir,
    clusterDir,
    etcd: pairPaths(pkiDir, 'ca'),
    cluster: clusterCaFiles(clusterDir),
    serviceAccount: serviceAccountFiles(clusterDir),
    rotation: join(pkiDir, 'rotation.json')
  }
}

/** Returns the path of the bundle whose certificates a member's etcd accepts. It is for TLS settings and messages. */
export function trustedCaFile (directory: MemberRoot): string {
  return locateMemberCas(directory).etcd.cert
}

/** Returns the path of the etcd CA's key, for a message or a state file. */
export function caKeyFile (directory: MemberRoot): string {
  return locateMemberCas(directory).etcd.key
}

/** Reports whether a member has its cluster's etcd CA. */
export function hasStoredCa (directory: MemberRoot): boolean {
  return existsSync(trustedCaFile(directory))
}

/** Reports whether a member was granted the CA keys. */
export function hasCaKeys (directory: MemberRoot): boolean {
  return existsSync(caKeyFile(directory))
}

/** Removes the temporary files that a power failure has left beside a member's certificates and keys. */
export async function removePkiLeftovers (directory: MemberRoot): Promise<void> {
  const { pkiDir, clusterDir } = locateMemberCas(directory)
  for (const path of [pkiDir, clusterDir]) await durable.removeLeftovers(path)
}
