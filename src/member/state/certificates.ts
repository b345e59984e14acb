/** Finds and stores a member's certificates and CAs. */
import { existsSync } from 'node:fs'
import type { MemberTls } from '../../etcd/flags.ts'
import * as durable from '../../lib/durable.ts'
import { UsageError } from '../../lib/errors.ts'
import { isSameCa } from '../../pki/authority.ts'
import { writeClusterCa } from '../../pki/ca-files.ts'
import type { ClusterCa } from '../../pki/ca-files.ts'
import { findCaBundle, findPair, pairPaths } from '../../pki/discovery.ts'
import { readFileIfExists, writePublic, writeSecret } from '../../pki/files.ts'
import type { MemberCas } from '../../pki/server-pki.ts'
import type { MemberDir } from './directory.ts'

/** The PEM CAs from a join response. Private keys are included only if the token grants them. */
export interface GrantedCas {
  /** The etcd CA. Undefined if the server has none. */
  readonly ca: { readonly cert: string, readonly key: string | undefined } | undefined
  /** The CA that signs the join servers' certificates. Undefined unless the token grants CA keys. */
  readonly clusterCa: ClusterCa | undefined
}

/** Locates a member's certificates in `--cert-dir`. If there is only one key pair, both ports use it. */
export function findCertificates (certDir: string): MemberTls {
  return {
    ca: findCaBundle(certDir),
    server: findPair(certDir, 'server', 'peer') ?? pairPaths(certDir, 'server'),
    peer: findPair(certDir, 'peer', 'server') ?? pairPaths(certDir, 'peer')
  }
}

/**
 * Stores the CAs from a join response, replacing those of an earlier membership.
 * @param isRecovery true if the member is rejoining after data loss. An exhausted token grants no CA keys, so the
 * member keeps its existing keys unless the CA has changed.
 */
export async function storeCas (
  memberDir: MemberDir, { ca, clusterCa }: GrantedCas, { isRecovery = false } = {}
): Promise<void> {
  if (ca === undefined) return
  const files = memberDir.caFiles
  const hasSameCa = isSameCa(await readFileIfExists(files.cert) ?? '', ca.cert)
  const keepsKeys = isRecovery && ca.key === undefined && hasSameCa
  if (keepsKeys) return
  const clusterPkiDir = memberDir.clusterPkiDir
  // Keys that are granted again stay in place, so that a power failure cannot lose them.
  if (clusterCa === undefined || !hasSameCa) await durable.removeTree(clusterPkiDir)
  if (ca.key === undefined) await durable.remove(files.key)
  else await writeSecret(files.key, ca.key)
  await writePublic(files.cert, ca.cert)
  if (clusterCa !== undefined) await writeClusterCa(clusterPkiDir, clusterCa)
}

/** Returns the paths of a member's CAs, or undefined if it does not have their keys. */
export function findMemberCas (memberDir: MemberDir): MemberCas | undefined {
  const etcdCa = memberDir.caFiles
  return existsSync(etcdCa.key) ? { etcdCa, clusterPkiDir: memberDir.clusterPkiDir } : undefined
}

/**
 * Reads the PEM key of an etcd CA.
 * @throws UsageError with the code `CaKeysMissing` if the file does not exist
 */
export async function readCaKey (file: string): Promise<string> {
  const key = await readFileIfExists(file)
  if (key !== undefined) return key
  throw new UsageError(`cannot read the CA key ${file}: it does not exist`, { code: 'CaKeysMissing' })
}
