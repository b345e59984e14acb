/**
 * Where the CA files are. Only the trust store uses this file. `--pki-dir` has k0s's layout: `ca.{crt,key}` (the
 * cluster CA, which also issues the API certificate), `sa.{key,pub}` (the service account key pair) and
 * `etcd/ca.{crt,key}` (the etcd CA). A member has the etcd CA in `pki`, and the others in `pki/cluster`.
 */
import { join } from 'node:path'
import { pairPaths } from '../pki/discovery.ts'
import type { KeyPairPaths } from '../pki/files.ts'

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

export interface MemberCaPaths extends Readonly<Record<'etcd' | 'cluster', KeyPairPaths>> {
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
