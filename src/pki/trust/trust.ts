/**
 * What a node or a backup trusts, as a value, and the answers that follow from it. These functions perform no I/O.
 *
 * | During a rotation                                | started          | finishing, finished |
 * |--------------------------------------------------|------------------|---------------------|
 * | Signs, and its statements are obeyed             | the new CA       | the new CA          |
 * | etcd accepts certificates of                     | both             | the new CA          |
 * | The client port carries the cross-certificate    | yes              | no                  |
 * | Every other certificate carries it               | yes              | yes                 |
 * | What is sent to former members is signed with    | both keys        | both keys           |
 * | Service records are signed with                  | the old key      | the new key         |
 * | Service records count if signed with             | either key       | either key          |
 */
import { extractIntermediates, isSameCa } from '../authority.ts'
import { fingerprint } from '../certificates.ts'
import type { CertifiedKey, EtcdPort, Issuer } from '../certificates.ts'
import { parseBundle } from '../pem.ts'
import { expiresAfter } from '../validity.ts'

/** A CA in PEM. */
export interface StoredCa {
  /** A bundle that begins with the CA. */
  readonly cert: string
  /** Only a node with the CA keys has it. */
  readonly key?: string | undefined
}

/** The current CA. Its bundle is the one that remains once a rotation is complete. */
export interface Authority extends StoredCa {
  /** Set during a rotation: the old CA, and the certificate with which it has cross-signed this one. */
  readonly replaces?: (StoredCa & { readonly cross: string }) | undefined
}

/** The cluster CA with its key, and the service account key pair, in PEM. */
export interface ClusterCa extends CertifiedKey {
  readonly saKey: string
  readonly saPub: string
}

/** The keys that all nodes of a standalone cluster share. */
export interface ClusterPki {
  /** Issues member and client certificates. */
  readonly etcdCa: CertifiedKey
  /** Issues API certificates. k0s controllers also need its service account key pair. */
  readonly clusterCa: ClusterCa
}

export interface Trust {
  /** The etcd CA. Undefined for a cluster without TLS, and for a plain snapshot. */
  readonly ca: Authority | undefined
  /** The CA of the join API. */
  readonly clusterCa: (Authority & Partial<Omit<ClusterCa, keyof StoredCa>>) | undefined
  /** Set while the node takes part in a rotation. */
  readonly phase?: 'started' | 'finishing' | 'finished' | undefined
  /** The fingerprints of the CAs that rotations have replaced or abandoned. */
  readonly retiredCas?: readonly string[] | undefined
  /** Why a part is missing although its file exists. A member starts, and is restored, with what remains. */
  readonly damage?: Error | undefined
}

export const NO_TRUST: Trust = { ca: undefined, clusterCa: undefined }

/** A member's port, or a client of etcd from `cert issue`. */
type Holder = EtcdPort | 'application'

/** Returns the PEM bundle from which a holder's certificates get their chain and their name constraints. */
export function selectIssuingBundle ({ ca, phase }: Trust, holder: Holder): string | undefined {
  if (ca === undefined) return undefined
  // A client that has not loaded the new CA must fail at the first `finish`, and not at some later renewal.
  const hasDroppedOldClients = holder === 'client' && phase !== 'started'
  return hasDroppedOldClients ? ca.cert : toTransitionalBundle(ca)
}

/** Returns what signs a holder's certificate, or undefined without the key. */
export function selectIssuer (trust: Trust, holder: Holder): Issuer | undefined {
  const cert = selectIssuingBundle(trust, holder)
  const { key, replaces } = trust.ca ?? {}
  if (cert === undefined || key === undefined) return undefined
  if (holder !== 'application' || replaces === undefined) return { cert, key }
  // Java's key store refuses a file with two chains.
  return { cert, key, chain: extractIntermediates(replaces.cross + replaces.cert) }
}

/** Returns what signs the certificate of the join API, or undefined without the cluster CA's keys. */
export function selectApiIssuer (trust: Trust): ClusterCa | undefined {
  const keys = selectClusterKeys(trust)
  return keys && { ...keys, cert: keys.cert + (trust.clusterCa?.replaces?.cross ?? '') }
}

/** Returns a PEM bundle that verifies a member at any step of a rotation, and issues what every such member accepts. */
export function toTransitionalBundle ({ cert, replaces }: Authority): string {
  return replaces === undefined ? cert : cert + replaces.cross + replaces.cert
}

/** Lists the CAs that sign what is sent to former members, each of which obeys only one. The current CA is first. */
export function listSigners (ca: Authority | undefined): CertifiedKey[] {
  return [ca, ca?.replaces].flatMap(each => each?.key === undefined ? [] : { cert: each.cert, key: each.key })
}

/** Returns the PEM key that signs service records. Until a member finishes, some of its peers know only the old one. */
export function selectServiceKey ({ ca, phase }: Pick<Trust, 'ca' | 'phase'>): string | undefined {
  return phase === 'started' ? ca?.replaces?.key : ca?.key
}

/** Lists the PEM CAs whose service records count. Such a record can keep a member running, but cannot stop one. */
export function listServiceCas ({ ca }: Pick<Trust, 'ca'>): string[] {
  return [ca, ca?.replaces].flatMap(each => each?.cert ?? [])
}

/** Returns the cluster CA and the service account key pair, if all their keys are there. */
export function selectClusterKeys ({ clusterCa }: Trust): ClusterCa | undefined {
  if (clusterCa === undefined) return undefined
  const { cert, key, saKey, saPub } = clusterCa
  return key === undefined || saKey === undefined || saPub === undefined ? undefined : { cert, key, saKey, saPub }
}

/** Returns the CAs for a new cluster, which has no part in any rotation, if all their keys are there. */
export function selectClusterPki (trust: Trust): ClusterPki | undefined {
  const [etcdCa] = trust.ca?.key === undefined ? [] : listSigners(trust.ca)
  const clusterCa = selectClusterKeys(trust)
  return etcdCa && clusterCa && { etcdCa, clusterCa }
}

/** Reports whether a PEM bundle begins with a CA that a rotation has replaced, is replacing, or has abandoned. */
export function isRetired ({ retiredCas = [] }: Pick<Trust, 'retiredCas'>, bundle: string): boolean {
  return retiredCas.length > 0 && parseBundle(bundle).length > 0 && retiredCas.includes(fingerprint(bundle))
}

/** Reports whether two have the same etcd CA, or a rotation has led from one to the other. */
export function areSuccessive (one: Trust, other: Trust): boolean {
  if (one.ca === undefined || other.ca === undefined) return false
  return isSameCa(one.ca.cert, other.ca.cert) || isRetired(one, other.ca.cert) || isRetired(other, one.ca.cert)
}

/**
 * Chooses between the CAs of the data to restore and those of the node on which it is restored. A CA that the node has
 * retired never returns. A node also provides the keys that the data lacks, and a CA that it has renewed since.
 */
export function chooseRestoredTrust (source: Trust, own: Trust): Trust {
  if (own.ca === undefined) return source
  if (source.ca === undefined || isRetired(own, source.ca.cert)) return own
  if (!isSameCa(source.ca.cert, own.ca.cert)) return source
  const isRenewedHere = own.ca.key !== undefined && expiresAfter(own.ca.cert, source.ca.cert)
  return source.ca.key === undefined || isRenewedHere ? own : source
}

/** Returns the retired CAs that a node remembers once it uses the PEM bundles `inUse`. */
export function updateRetired (fingerprints: readonly string[], inUse: readonly string[]): string[] {
  const current = inUse.map(fingerprint)
  return [...new Set(fingerprints)].filter(ca => !current.includes(ca))
}

/** @throws the damage, for a caller that must not go on with a part of the CAs */
export function requireIntact (trust: Trust): Trust {
  if (trust.damage !== undefined) throw trust.damage
  return trust
}
