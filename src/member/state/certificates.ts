/** Finds a member's certificates, and opens its CAs in the trust store. */
import type { MemberTls } from '../../etcd/flags.ts'
import { UsageError } from '../../lib/errors.ts'
import { areRelatedCas, isSameCa } from '../../pki/authority.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { findCaBundle, findPair, pairPaths } from '../../pki/discovery.ts'
import { readFileIfExists } from '../../pki/files.ts'
import { caKeyFile, hasCaKeys } from '../../pki/trust/layout.ts'
import { readStoredTrust, setCasAside, storeCas } from '../../pki/trust/member-store.ts'
import type { GrantedCas } from '../../pki/trust/member-store.ts'
import { hasRotationRecord } from '../../pki/trust/rotation-record.ts'
import { readServerTrust } from '../../pki/trust/server-pki.ts'
import type { ServerCaPaths } from '../../pki/trust/server-pki.ts'
import { requireIntact } from '../../pki/trust/trust.ts'
import type { Authority, Trust } from '../../pki/trust/trust.ts'
import { asideSuffix } from '../storage/data-dir.ts'
import type { MemberDir } from './directory.ts'
import { readMemberFile, withMemberLock } from './member-file.ts'

/**
 * Returns what the member in a directory trusts.
 * @throws PkiError if the etcd CA's certificate cannot be read
 */
export async function readTrust (memberDir: MemberDir): Promise<Trust> {
  return readStoredTrust(memberDir, await readMemberFile(memberDir))
}

/** What a command knows of the CAs of this host's server or member. */
interface NodeCas extends ServerCaPaths {
  readonly memberDir?: MemberDir | undefined
  readonly standalone?: boolean
}

/**
 * Returns the CAs with which this host issues certificates. Those of an attached cluster are in the server's files.
 * @throws PkiError if a file is invalid or cannot be read
 */
export async function readNodeTrust ({ memberDir, standalone, ...paths }: NodeCas = {}): Promise<Trust> {
  const isMembers = memberDir !== undefined && standalone === true && hasCaKeys(memberDir)
  return isMembers ? requireIntact(await readTrust(memberDir)) : readServerTrust(paths)
}

/**
 * Returns a member's etcd CA, for a command that signs with it.
 * @throws UsageError with the code `CaKeysMissing` if the member does not have its key
 */
export async function readSigningCa (memberDir: MemberDir): Promise<Authority & CertifiedKey> {
  const { ca, damage } = await readTrust(memberDir)
  if (ca?.key !== undefined) return { ...ca, key: ca.key }
  throw damage ?? missingKeyError(caKeyFile(memberDir))
}

/** Returns the error for a CA key that does not exist. */
export function missingKeyError (file: string): UsageError {
  return new UsageError(`cannot read the CA key ${file}: it does not exist`, { code: 'CaKeysMissing' })
}

/** Locates a member's certificates in `--cert-dir`. If there is only one key pair, both ports use it. */
export function findCertificates (certDir: string): MemberTls {
  return {
    ca: findCaBundle(certDir),
    server: findPair(certDir, 'server', 'peer') ?? pairPaths(certDir, 'server'),
    peer: findPair(certDir, 'peer', 'server') ?? pairPaths(certDir, 'peer')
  }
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
  // Only the files count. The state file already has the new token's CA.
  const stored = await readStoredTrust(memberDir)
  // The CA file of a member that left during a rotation trusts the old CA too.
  const etcdCa = hasRotationRecord(memberDir) ? 'other' : await compareEtcdCa(stored.ca?.cert ?? '', grant, certDir)
  const hasOtherClusterCa = stored.clusterCa !== undefined &&
    !isSameCa(stored.clusterCa.cert, grant.clusterCa?.cert ?? '')
  const isKeyGranted = grant.ca?.key !== undefined
  const decision = decideStoredCas({ hasSameClusterId, etcdCa, isKeyGranted, hasOtherClusterCa })
  if (decision === 'keep') return []

  // Otherwise etcd would trust the former cluster's clients. The operator may have put the new CA in the same file.
  const parts = { keys: decision === 'set-aside', certificate: etcdCa !== 'same' }
  return withMemberLock(memberDir, async () => {
    const asidePaths = await setCasAside(memberDir, asideSuffix(), parts)
    await storeCas(memberDir, grant)
    return asidePaths
  })
}

async function compareEtcdCa (
  stored: string, { ca }: GrantedCas, certDir: string | undefined
): Promise<CaFacts['etcdCa']> {
  if (ca !== undefined) return isSameCa(stored, ca.cert) ? 'same' : 'other'
  const operatorCa = certDir === undefined ? undefined : await readFileIfExists(findCaBundle(certDir))
  if (operatorCa === undefined) return 'unknown'
  return areRelatedCas(stored, operatorCa) ? 'same' : 'other'
}
