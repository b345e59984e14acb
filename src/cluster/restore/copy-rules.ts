/**
 * Decides whether a restore replaces the cluster of its source, or only makes a copy. These functions perform no I/O.
 *
 * A restore replaces only its own cluster. A CA does not show which that is: a copy can have the CA of its original,
 * and a restore can change it. The notices do, because each links a cluster to the one that replaced it, and a copy
 * issues none against its original.
 */
import { filterSettings } from '../../config/settings.ts'
import type { Settings } from '../../config/settings.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { issueTimeMs } from '../../member/fencing/rules.ts'
import { isSameCa } from '../../pki/authority.ts'
import type { Trust } from '../../pki/trust/trust.ts'
import type { SurveyedCluster } from './survey.ts'

/** The settings that lead to a cluster's hosts, or admit only those. */
const ADDRESS_SETTINGS = ['external-url', 'etcd-san', 'peer-cidr']
/** Bounds the history of a cluster that is restored every night. */
const MAX_HISTORY = 32

/** What a backup or a member directory records about its cluster. A plain snapshot has only the members. */
export interface ClusterTraits {
  /** Its own ID, and those of the clusters that it has replaced, or that have replaced it. */
  readonly lineage: readonly string[]
  /** The peer URLs of its members. */
  readonly members: readonly string[]
  /** The PEM etcd CA. */
  readonly caCert: string | undefined
  readonly externalUrl: string | undefined
}

export interface CopyFacts {
  /** A backup, or the member on a volume. */
  readonly source: ClusterTraits
  /** The cluster to which this node belongs, if any. */
  readonly own: ClusterTraits | undefined
  /** See `RestoreHost.isOutside`. */
  readonly isOutside: (peerUrl: string) => boolean
}

export type CopyReason = 'other-release' | 'unrelated'

export const COPY_REASONS: Readonly<Record<CopyReason, string>> = {
  'other-release': 'the data comes from outside this release',
  'unrelated': 'nothing shows that the data comes from this node\'s cluster'
}

type CopyDecision =
  /** The source's cluster is superseded, and so is this node's. */
  | { readonly kind: 'replace' }
  /** Only this node's cluster is superseded. The source's is neither contacted nor fenced. */
  | { readonly kind: 'copy', readonly reason: CopyReason }

/** Decides whether the result of a restore is a copy. No option affects this. */
export function decideCopy ({ source, own, isOutside }: CopyFacts): CopyDecision {
  if (own !== undefined && isRelated(source, own)) return { kind: 'replace' }
  const namesOtherRelease = source.members.length > 0 && source.members.every(isOutside)
  if (namesOtherRelease) return { kind: 'copy', reason: 'other-release' }
  // A node without a cluster is where a lost one is recovered.
  return own === undefined ? { kind: 'replace' } : { kind: 'copy', reason: 'unrelated' }
}

function isRelated (source: ClusterTraits, own: ClusterTraits): boolean {
  const sharesLineage = source.lineage.some(clusterId => own.lineage.includes(clusterId))
  return sharesLineage || isInSamePlace(source, own)
}

/**
 * Recognizes a cluster without a matching ID: a plain snapshot has none, and `etcdutl snapshot restore` changes it
 * without a notice. One shared address is not enough, because hosts and addresses get reused.
 */
function isInSamePlace (source: ClusterTraits, own: ClusterTraits): boolean {
  const hasOnlyOwnMembers = source.members.length > 0 && source.members.every(url => own.members.includes(url))
  // Only a plain snapshot has no CA.
  if (source.caCert === undefined) return hasOnlyOwnMembers
  return hasOnlyOwnMembers && isSameCa(source.caCert, own.caCert ?? '') && source.externalUrl === own.externalUrl
}

interface CaOptions {
  readonly keepCa: boolean
  readonly pkiDir: string | undefined
  readonly isDrill: boolean
}

/**
 * Reports whether a copy would get the CAs of its original, although the operator has not chosen that. A drill is
 * exempt, because it is meant to test the backup's CAs too, and is then erased.
 * @param caCert the PEM etcd CA that the restored cluster would have
 */
export function needsCaChoice (
  { keepCa, pkiDir, isDrill }: CaOptions,
  { copyReason, cas }: { readonly copyReason?: CopyReason | undefined, readonly cas: Trust },
  caCert: string
): boolean {
  const hasChosen = keepCa || pkiDir !== undefined
  if (copyReason === undefined || isDrill || hasChosen) return false
  return cas.ca !== undefined && isSameCa(cas.ca.cert, caCert)
}

/** Returns the {@link ClusterTraits.lineage} that a cluster's ID and notices show. */
export function listLineage (clusterId: string | undefined, notices: readonly FenceNotice[]): string[] {
  const linkedIds = notices.flatMap(notice => [notice.clusterId, notice.supersededBy])
  return clusterId === undefined ? linkedIds : [clusterId, ...linkedIds]
}

/** Selects the earlier notices that a restored cluster keeps as its lineage: the latest against each cluster. */
export function selectHistory (notices: readonly FenceNotice[]): FenceNotice[] {
  const newestFirst = notices.toSorted((a, b) => issueTimeMs(b) - issueTimeMs(a))
  const latest = new Map<string, FenceNotice>()
  for (const notice of newestFirst) {
    if (!latest.has(notice.clusterId)) latest.set(notice.clusterId, notice)
  }
  return [...latest.values()].slice(0, MAX_HISTORY)
}

/** Returns the settings of a copy. It has the addresses of the cluster that it replaces, never the original's. */
export function chooseCopySettings (original: Settings, own: Settings): Settings {
  const copied = Object.entries(original).filter(([name]) => !ADDRESS_SETTINGS.includes(name))
  const kept = Object.entries(own).filter(([name]) => ADDRESS_SETTINGS.includes(name))
  return filterSettings(Object.fromEntries([...copied, ...kept]))
}

/**
 * Selects the surveyed clusters that a copy may supersede: the known ones, and the successors that their notices name.
 * Any other that has their CA, and runs at a former member's address, may be the original.
 */
export function selectOwnClusters (
  clusters: readonly SurveyedCluster[], knownIds: ReadonlyArray<string | undefined>
): SurveyedCluster[] {
  const ownIds = new Set(knownIds)
  // Iterating over a set also visits what is added to it.
  for (const ownId of ownIds) {
    const notice = clusters.find(({ clusterId }) => clusterId === ownId)?.notice
    if (notice !== undefined) ownIds.add(notice.supersededBy)
  }
  return clusters.filter(({ clusterId }) => ownIds.has(clusterId))
}
