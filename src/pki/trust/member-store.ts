/** Reads and changes the CAs in a member's directory. */
import { existsSync } from 'node:fs'
import * as durable from '../../lib/durable.ts'
import { fingerprint } from '../certificates.ts'
import { PkiError, readFileIfExists, readPair, writePair, writePublic, writeSecret } from '../files.ts'
import type { KeyPairPaths } from '../files.ts'
import { locateMemberCas } from './layout.ts'
import type { MemberRoot } from './layout.ts'
import { readRotationRecord, removeRotationRecord, toTrust } from './rotation-record.ts'
import type { Rotation } from './rotation-record.ts'
import { toTransitionalBundle, updateRetired } from './trust.ts'
import type { ClusterCa, StoredCa, Trust } from './trust.ts'

/** What a member's state file adds to its CA files. */
interface TrustFields {
  readonly memberId?: string | undefined
  /** A member without the CA keys has the cluster CA only here. */
  readonly server?: { readonly ca: string } | undefined
  readonly retiredCas?: readonly string[] | undefined
}

/** The PEM CAs of a new membership. Private keys are included only if the token grants them. */
export interface GrantedCas {
  /** The etcd CA. Undefined if the server has none. */
  readonly ca: StoredCa | undefined
  /** The CA that signs the join servers' certificates. Undefined unless the token grants CA keys. */
  readonly clusterCa: ClusterCa | undefined
}

/**
 * Returns what a member trusts. During a rotation that follows from the record, whether or not the files have yet.
 * @throws PkiError if the etcd CA's certificate cannot be read
 */
export async function readStoredTrust (directory: MemberRoot, member: TrustFields = {}): Promise<Trust> {
  const files = locateMemberCas(directory)
  let damage: PkiError | undefined
  function tolerate (error: unknown): undefined {
    if (!(error instanceof PkiError)) throw error
    damage ??= error
    return undefined
  }
  const [saKey, saPub] = await Promise.all([files.serviceAccount.key, files.serviceAccount.pub]
    .map(async path => readFileIfExists(path).catch(tolerate)))
  const serviceAccount = saKey === undefined || saPub === undefined ? {} : { saKey, saPub }

  const rotation = await readRotationRecord(directory).catch(tolerate)
  if (rotation !== undefined && rotation.memberId === member.memberId) {
    const trust = toTrust(rotation)
    const retiredCas = listRetiredCas(rotation, member)
    return { ...trust, clusterCa: { ...trust.clusterCa, ...serviceAccount }, retiredCas, damage }
  }
  const ca = await readCa(files.etcd, tolerate)
  const storedClusterCa = await readCa(files.cluster, tolerate).catch(tolerate)
  const clusterCa = storedClusterCa ?? (member.server && { cert: member.server.ca })
  return { ca, clusterCa: clusterCa && { ...clusterCa, ...serviceAccount }, retiredCas: member.retiredCas, damage }
}

async function readCa (files: KeyPairPaths, tolerate: (error: unknown) => undefined): Promise<StoredCa | undefined> {
  const pair = existsSync(files.key) ? await readPair(files).catch(tolerate) : undefined
  if (pair !== undefined) return pair
  const cert = await readFileIfExists(files.cert)
  return cert === undefined ? undefined : { cert }
}

/** Returns the fingerprints of the CAs that a member has retired, including those of its rotation. */
export function listRetiredCas (rotation: Rotation, { retiredCas = [] }: TrustFields): string[] {
  const { ca, clusterCa } = toTrust(rotation)
  const involved = [rotation.etcd, rotation.cluster].flatMap(({ old, next }) => [old.cert, next.cert]).map(fingerprint)
  return updateRetired([...retiredCas, ...involved], [ca.cert, clusterCa.cert])
}

/**
 * Brings the CA files in line with a rotation's record. Idempotent.
 * @returns the PEM bundle with which the member verifies the servers
 */
export async function writeRotatedCas (directory: MemberRoot, rotation: Rotation): Promise<string> {
  const files = locateMemberCas(directory)
  const { ca, clusterCa, phase } = toTrust(rotation)
  const trustsOldCa = phase === 'started'
  await updateCa(files.etcd, { key: ca.key, cert: trustsOldCa ? toTransitionalBundle(ca) : ca.cert })
  // Only etcd still has to trust the old CA.
  const serverCa = trustsOldCa ? clusterCa.cert + rotation.cluster.next.cross : clusterCa.cert
  if (clusterCa.key !== undefined) await updateCa(files.cluster, { key: clusterCa.key, cert: serverCa })
  return serverCa
}

async function updateCa (files: KeyPairPaths, { cert, key }: StoredCa): Promise<void> {
  if (key !== undefined && await readFileIfExists(files.key) !== key) await writeSecret(files.key, key)
  if (await readFileIfExists(files.cert) !== cert) await writePublic(files.cert, cert)
}

/** Writes a member's CAs, with any keys. */
export async function storeCas (directory: MemberRoot, { ca, clusterCa }: GrantedCas): Promise<void> {
  if (ca === undefined) return
  const files = locateMemberCas(directory)
  if (ca.key !== undefined) await writeSecret(files.etcd.key, ca.key)
  await writePublic(files.etcd.cert, ca.cert)
  if (clusterCa === undefined) return
  await writeSecret(files.serviceAccount.key, clusterCa.saKey)
  await writePublic(files.serviceAccount.pub, clusterCa.saPub)
  await writePair(files.cluster, clusterCa)
}

/** Replaces each CA certificate for which `findLater` returns a renewed version. */
export async function storeRenewedCas (
  directory: MemberRoot, findLater: (bundle: string | undefined) => string | undefined
): Promise<void> {
  const { etcd, cluster } = locateMemberCas(directory)
  for (const { cert: file } of [etcd, cluster]) {
    const later = findLater(await readFileIfExists(file))
    if (later !== undefined) await writePublic(file, later)
  }
}

/**
 * Takes a member's CAs out of use by renaming them, because they may be the last copy.
 * @returns the paths to which keys were renamed
 */
export async function setCasAside (
  directory: MemberRoot, suffix: string, parts: Readonly<Record<'keys' | 'certificate', boolean>>
): Promise<string[]> {
  const { etcd, clusterDir } = locateMemberCas(directory)
  // The etcd CA's key goes first, because a server starts only with it.
  const keys = parts.keys ? [etcd.key, clusterDir].filter(existsSync) : []
  for (const path of keys) await durable.rename(path, path + suffix)
  if (parts.certificate && existsSync(etcd.cert)) await durable.rename(etcd.cert, etcd.cert + suffix)
  await removeRotationRecord(directory)
  return keys.map(path => path + suffix)
}

/** Reads those of the etcd CA's, the cluster CA's and the service account's PEM keys that a member has. */
export async function readCaKeys (directory: MemberRoot): Promise<string[]> {
  const { etcd, cluster, serviceAccount } = locateMemberCas(directory)
  const keys = await Promise.all([etcd, cluster, serviceAccount].map(async ({ key }) => readFileIfExists(key)))
  return keys.filter(key => key !== undefined)
}

/**
 * Like {@link readCaKeys}, for the keys that a member would have again if it abandoned its rotation.
 * @returns none unless it has started one, and has not finished
 */
export async function readReplacedKeys (directory: MemberRoot, member: TrustFields): Promise<string[]> {
  const { ca, clusterCa, phase } = await readStoredTrust(directory, member)
  if (phase !== 'started' || ca?.replaces?.key === undefined) return []
  return [ca.replaces.key, clusterCa?.replaces?.key, clusterCa?.saKey].filter(key => key !== undefined)
}

/** Deletes a member's CA keys. Idempotent. */
export async function eraseCaKeys (directory: MemberRoot): Promise<void> {
  const { etcd, clusterDir } = locateMemberCas(directory)
  // The keys would be written again from the record.
  await removeRotationRecord(directory)
  // This key goes first, because a server starts only with it.
  await durable.remove(etcd.key)
  await durable.removeTree(clusterDir)
}
