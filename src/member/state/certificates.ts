/** Finds and stores a member's certificates and CAs. */
import { existsSync } from 'node:fs'
import type { MemberTls } from '../../etcd/flags.ts'
import * as durable from '../../lib/durable.ts'
import { UsageError } from '../../lib/errors.ts'
import { areRelatedCas, isSameCa } from '../../pki/authority.ts'
import { findCaBundle, findPair, pairPaths } from '../../pki/discovery.ts'
import { readFileIfExists, writePublic, writeSecret } from '../../pki/files.ts'
import { writeClusterCa } from '../../trust/ca-files.ts'
import type { ClusterCa } from '../../trust/ca-files.ts'
import { clusterCaFiles } from '../../trust/layout.ts'
import type { MemberCas } from '../../trust/server-pki.ts'
import { asideSuffix } from '../storage/data-dir.ts'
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

/** Writes a member's CAs, with any keys. */
export async function storeCas (memberDir: MemberDir, { ca, clusterCa }: GrantedCas): Promise<void> {
  if (ca === undefined) return
  const files = memberDir.caFiles
  if (ca.key !== undefined) await writeSecret(files.key, ca.key)
  await writePublic(files.cert, ca.cert)
  if (clusterCa !== undefined) await writeClusterCa(memberDir.clusterPkiDir, clusterCa)
}

/** How a new membership compares with the CAs that a host already has. */
export interface CaFacts {
  /** True if the state file records a membership with the same cluster ID, as after data loss. */
  readonly hasSameClusterId: boolean
  /** The cluster's etcd CA, compared with the stored one. It is unknown if the server has none. */
  readonly etcdCa: 'same' | 'other' | 'unknown'
  readonly isKeyGranted: boolean
  /** True if the host has a cluster CA that the grant does not include. */
  readonly hasOtherClusterCa: boolean
}

/**
 * - keep: the member rejoins its own cluster. An exhausted token grants no CA keys, so it keeps those that it has.
 * - overwrite: the same keys are granted again. They stay in place, so that a power failure cannot lose them.
 * - set-aside: the stored keys go out of use.
 */
export type CaDecision = 'keep' | 'overwrite' | 'set-aside'

/** Decides what a new membership does to the stored CAs. A CA key is used only for the cluster that granted it. */
export function decideStoredCas ({ hasSameClusterId, etcdCa, isKeyGranted, hasOtherClusterCa }: CaFacts): CaDecision {
  // An etcd that is re-created with the same flags has its old ID, but usually a new CA.
  if (etcdCa === 'other') return 'set-aside'
  if (isKeyGranted) return hasOtherClusterCa ? 'set-aside' : 'overwrite'
  return hasSameClusterId ? 'keep' : 'set-aside'
}

/**
 * Stores the CAs from a join response. Those of an earlier membership are renamed, because they may be the last copy.
 * @param certDir the value of `--cert-dir`, whose CA is taken for the cluster's if the response has none
 * @returns the paths to which keys were renamed
 */
export async function replaceCas (
  memberDir: MemberDir,
  grant: GrantedCas,
  { hasSameClusterId, certDir }: { readonly hasSameClusterId: boolean, readonly certDir?: string | undefined }
): Promise<string[]> {
  const { caFiles, clusterPkiDir, rotationFile } = memberDir
  const operatorCaFile = certDir === undefined ? undefined : findCaBundle(certDir)
  // The CA file of a member that left during a rotation trusts the old CA too.
  const etcdCa = existsSync(rotationFile) ? 'other' : await compareEtcdCa(caFiles.cert, grant, operatorCaFile)
  const storedClusterCa = await readFileIfExists(clusterCaFiles(clusterPkiDir).cert)
  const hasOtherClusterCa = storedClusterCa !== undefined && !isSameCa(storedClusterCa, grant.clusterCa?.cert ?? '')
  const isKeyGranted = grant.ca?.key !== undefined
  const decision = decideStoredCas({ hasSameClusterId, etcdCa, isKeyGranted, hasOtherClusterCa })
  if (decision === 'keep') return []

  const suffix = asideSuffix()
  // The etcd CA's key goes first, because a server starts only with it.
  const oldKeys = decision === 'set-aside' ? [caFiles.key, clusterPkiDir].filter(existsSync) : []
  for (const path of oldKeys) await durable.rename(path, path + suffix)
  // Otherwise etcd would trust the former cluster's clients. The operator may have put the new CA in the same file.
  const isCertObsolete = etcdCa !== 'same' && existsSync(caFiles.cert)
  if (isCertObsolete) await durable.rename(caFiles.cert, caFiles.cert + suffix)
  await durable.remove(rotationFile)
  await storeCas(memberDir, grant)
  return oldKeys.map(path => path + suffix)
}

async function compareEtcdCa (
  storedFile: string, { ca }: GrantedCas, operatorCaFile: string | undefined
): Promise<CaFacts['etcdCa']> {
  const stored = await readFileIfExists(storedFile) ?? ''
  if (ca !== undefined) return isSameCa(stored, ca.cert) ? 'same' : 'other'
  const operatorCa = operatorCaFile === undefined ? undefined : await readFileIfExists(operatorCaFile)
  if (operatorCa === undefined) return 'unknown'
  return areRelatedCas(stored, operatorCa) ? 'same' : 'other'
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
