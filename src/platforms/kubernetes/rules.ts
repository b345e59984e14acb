/**
 * Decides what a starting or running pod does. These functions perform no I/O.
 *
 * One Service must never lead to two clusters. So unlike a host, a pod obeys a signed notice in the claim at once,
 * whatever it has served. Only a later notice in its cluster's favor withdraws it.
 */
import { decideBootstrap } from '../../cluster/bootstrap/rules.ts'
import type { ReleaseEvidence } from '../../cluster/bootstrap/rules.ts'
import { urlHost } from '../../lib/net.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { findLatest, issueTimeMs, lastIssueTimeMs } from '../../member/fencing/rules.ts'
import type { Fence } from '../../member/fencing/rules.ts'
import type { Claim, ClosedClaim, IdlePod, OpenClaim } from './claim.ts'
import { isSurplus, listPodNames } from './pod.ts'
import type { Pod } from './pod.ts'

/** The placeholder volume ID for a founder whose volume is not empty. Such a founder never bootstraps. */
const NO_VOLUME_ID = 'none'

// Notices

/** Returns the notice that supersedes a cluster, unless that cluster has since replaced another. */
export function findSupersedingNotice (clusterId: string, notices: readonly FenceNotice[]): FenceNotice | undefined {
  const notice = findLatest(notices.filter(notice => notice.clusterId === clusterId))
  if (notice === undefined || issueTimeMs(notice) <= lastIssueTimeMs(clusterId, notices)) return undefined
  return notice
}

/** Lists the other clusters that the notices leave running. To choose its own cluster, a pod supersedes these. */
export function listRivalIds (clusterId: string, notices: readonly FenceNotice[]): string[] {
  const successorIds = new Set(notices.map(({ supersededBy }) => supersededBy))
  return [...successorIds].filter(id => id !== clusterId && findSupersedingNotice(id, notices) === undefined)
}

/** Returns the notices in a claim. */
export function listNotices (claim: Claim | undefined): readonly FenceNotice[] {
  return claim?.state === 'closed' ? claim.notices : []
}

/** Closes the claim for a cluster, and appends notices. Keeps the earlier notices for pods that were down. */
export function closeClaim (claim: Claim | undefined, clusterId: string, added: readonly FenceNotice[]): ClosedClaim {
  const notices = [...listNotices(claim), ...listUnpublished(added, claim)]
  return { state: 'closed', clusterId, notices, idlePods: claim?.idlePods ?? [] }
}

function listUnpublished (notices: readonly FenceNotice[], claim: Claim | undefined): FenceNotice[] {
  const isSame = (a: FenceNotice, b: FenceNotice): boolean =>
    a.clusterId === b.clusterId && a.supersededBy === b.supersededBy && a.issuedAt === b.issuedAt
  return notices.filter(notice => !listNotices(claim).some(other => isSame(notice, other)))
}

/** What a pod with a member knows about the clusters that have replaced each other. */
export interface NoticeFacts {
  readonly clusterId: string
  readonly fence: Fence | undefined
  /** The notices in the claim that the member's CA signed. */
  readonly claimed: readonly FenceNotice[]
  /** The notices that the member's cluster publishes, from its volume. */
  readonly published: readonly FenceNotice[]
}

export type ClaimFenceDecision =
  | { readonly kind: 'keep' }
  | { readonly kind: 'stop', readonly fence: Fence }
  /** Lift the fence. From now on, the member publishes `notice`, which withdrew the fence. */
  | { readonly kind: 'lift', readonly notice: FenceNotice }

/** Decides whether the claim fences a member, or lifts its fence. A claim without notices does neither. */
export function decideClaimFence ({ clusterId, fence, claimed, published }: NoticeFacts): ClaimFenceDecision {
  const notice = findSupersedingNotice(clusterId, [...claimed, ...published])
  if (notice !== undefined) {
    return fence?.cause === 'command' ? { kind: 'keep' } : { kind: 'stop', fence: { notice, cause: 'command' } }
  }
  if (fence === undefined) return { kind: 'keep' }
  const withdrawal = findLatest(claimed.filter(({ supersededBy }) => supersededBy === clusterId))
  if (withdrawal === undefined || issueTimeMs(withdrawal) < issueTimeMs(fence.notice)) return { kind: 'keep' }
  return { kind: 'lift', notice: withdrawal }
}

// A running pod

export interface RunningPodFacts extends NoticeFacts {
  readonly podName: string
  /** Undefined if it does not exist. */
  readonly claim: Claim | undefined
  readonly hasQuorum: boolean
}

export type RunningPodStep =
  | { readonly kind: 'continue' }
  | { readonly kind: 'stop', readonly fence: Fence }
  /** Write this claim, and decide again. */
  | { readonly kind: 'write', readonly claim: ClosedClaim }
  /** The claim names another cluster, but nothing signed says so. */
  | { readonly kind: 'report', readonly claimedId: string }

/** Decides what a pod whose member is running does about the claim. */
export function decideRunningPod (facts: RunningPodFacts): RunningPodStep {
  const { podName, clusterId, claim, hasQuorum } = facts
  const decision = decideClaimFence(facts)
  if (decision.kind === 'stop') return decision
  // A cluster that cannot serve must not stop one that can.
  const published = hasQuorum ? facts.published : []
  if (claim?.state !== 'closed') return { kind: 'write', claim: closeClaim(undefined, clusterId, published) }

  const namesPredecessor = published.some(notice => notice.clusterId === claim.clusterId)
  const lacksNotices = listUnpublished(published, claim).length > 0
  if (namesPredecessor || lacksNotices) {
    return { kind: 'write', claim: closeClaim(claim, namesPredecessor ? clusterId : claim.clusterId, published) }
  }
  if (hasStatement(claim, podName)) return { kind: 'write', claim: withoutStatement(claim, podName) }
  return claim.clusterId === clusterId ? { kind: 'continue' } : { kind: 'report', claimedId: claim.clusterId }
}

// Idle pods

/**
 * Returns the statements that have not lapsed.
 * @param podUids the UID of each pod that exists, by name
 */
export function listIdlePods (claim: Claim | undefined, podUids: ReadonlyMap<string, string>): IdlePod[] {
  return claim?.idlePods.filter(({ name, uid }) => podUids.get(name) === uid) ?? []
}

function hasStatement ({ idlePods }: Claim, podName: string): boolean {
  return idlePods.some(({ name }) => name === podName)
}

function withoutStatement<C extends Claim> (claim: C, podName: string): C {
  return { ...claim, idlePods: claim.idlePods.filter(({ name }) => name !== podName) }
}

function withStatement<C extends Claim> (claim: C, statement: IdlePod): C {
  return { ...claim, idlePods: [...withoutStatement(claim, statement.name).idlePods, statement] }
}

// A starting pod

/** The member whose files are on a volume. */
export interface VolumeOwner {
  readonly peerUrl: string
  /** Whether the member has peers. True if that is unknown. */
  readonly hasPeers: boolean
}

/**
 * Reports whether a pod may run the member on its volume. Any other member may be a copy of one that is running, and
 * would take its place. So a member never moves to another pod, release or namespace.
 */
export function isOwnMember ({ name, peerDomain }: Pod, { peerUrl, hasPeers }: VolumeOwner): boolean {
  const host = urlHost(peerUrl)
  if (host === `${name}.${peerDomain.toLowerCase()}`) return true
  // With a wrong `clusterDomain`, no pod can join the founder. Correcting that value must not stop it.
  const [service, namespace] = peerDomain.split('.')
  return !hasPeers && host.startsWith([name, service, namespace, 'svc.'].join('.'))
}

/**
 * Reports whether another chart's etcd has run since its data was imported. Unlike a file's time or owner, its Raft
 * index changes only then.
 * @param currentIndex undefined if the data is gone or unreadable, which is no evidence
 */
export function hasSourceChanged (importedIndex: bigint, currentIndex: bigint | undefined): boolean {
  return currentIndex !== undefined && currentIndex !== importedIndex
}

/** What a pod finds on its volume, after it has applied {@link decideClaimFence}. */
export type Volume =
  /** A member with its data. */
  | { readonly kind: 'member' }
  /** A member beside the data of another chart that has changed since; see {@link hasSourceChanged}. */
  | { readonly kind: 'outdated' }
  /** No etcd data, and nothing but Lockkeeper's files. `volumeId` is random. */
  | { readonly kind: 'empty', readonly volumeId: string }
  /** No member, but other files, such as the data of another chart. */
  | { readonly kind: 'foreign' }
  /** The member of another pod; see {@link isOwnMember}. The ID is undefined if it has no data, or has left. */
  | { readonly kind: 'misplaced', readonly clusterId: string | undefined }
  /** A cluster that this volume has bootstrapped, and that has never served. The ID is undefined if unreadable. */
  | { readonly kind: 'bootstrapped', readonly volumeId: string, readonly clusterId: string | undefined }
  /** A cluster that a restore has created, and that has never had the claim. */
  | { readonly kind: 'restored', readonly clusterId: string }
  /** The files of two clusters, because a restore was interrupted while it moved them. */
  | { readonly kind: 'half-restored' }
  | { readonly kind: 'fenced', readonly clusterId: string }
  /** A member that has left its cluster, or was removed from it. */
  | { readonly kind: 'left' }

type VolumeOfKind<Kind> = Extract<Volume, { kind: Kind }>
type IdleVolume = VolumeOfKind<'empty' | 'foreign' | 'misplaced'>

/** What the Kubernetes API and the other pods say. */
export interface ReleaseState {
  /** Undefined if it does not exist. */
  readonly claim: Claim | undefined
  /** The notices in the claim that this volume's CA signed. */
  readonly claimed: readonly FenceNotice[]
  readonly replicas: number
  /** From {@link listIdlePods}. */
  readonly idlePods: readonly IdlePod[]
  /** Describes a trace of an earlier cluster, if there is one. It is only a hint, but enough not to bootstrap. */
  readonly trace: string | undefined
  /** The cluster of a verified server that has quorum, and has just agreed to take this pod. */
  readonly offeredId: string | undefined
}

interface PodStartFacts {
  readonly pod: Pod
  readonly volume: Volume
  /** Undefined if the Kubernetes API is unavailable. */
  readonly release: ReleaseState | undefined
}

export type PodWaitReason =
  | 'KubernetesUnavailable' | 'ScaledDown' | 'RestoreIncomplete' | 'ClusterSuperseded' | 'WaitingForCluster'
  | 'BootstrapDisabled' | 'PreviousClusterFound' | 'WaitingForPods' | 'WaitingForFounder'
  | 'VolumeOfAnotherPod' | 'ForeignDataFound' | 'OtherVolumeNotEmpty' | 'ImportOutdated'

export type PodStart =
  /** Run the member that is on the volume. */
  | { readonly kind: 'start' }
  | { readonly kind: 'join' }
  /** Rename the data, and join as a new member. */
  | { readonly kind: 'replace' }
  /** Create a cluster without starting it, and decide again. */
  | { readonly kind: 'bootstrap' }
  /** Rename the data of a bootstrap that has lost the claim, and decide again. */
  | { readonly kind: 'discard' }
  /** Rename the whole member directory of another pod, and decide again. */
  | { readonly kind: 'set-aside' }
  /** Write this claim, and decide again. */
  | { readonly kind: 'write', readonly claim: Claim }
  | { readonly kind: 'wait', readonly reason: PodWaitReason }

/** Decides what a pod does next, while it runs no member. */
export function decidePodStart ({ pod, volume, release }: PodStartFacts): PodStart {
  // A member that has its data needs nothing from Kubernetes.
  if (volume.kind === 'member') return { kind: 'start' }
  // Once the import is repeated, the claim fences this member, and the pod joins the new cluster.
  if (volume.kind === 'outdated') return wait('ImportOutdated')
  if (volume.kind === 'half-restored') return wait('RestoreIncomplete')
  if (release === undefined) return wait('KubernetesUnavailable')
  if (volume.kind === 'bootstrapped') return decideBootstrapped(volume, release.claim)
  if (volume.kind === 'restored' && namesCluster(release.claim, volume.clusterId)) return { kind: 'start' }
  if (isSurplus(pod, pod.name, release.replicas)) return wait('ScaledDown')
  switch (volume.kind) {
    case 'empty':
    case 'foreign': return decideWithoutMember(pod, volume, release)
    case 'misplaced': return decideMisplaced(pod, volume, release)
    case 'restored': return replaceOrWait(release, volume.clusterId, 'RestoreIncomplete')
    case 'fenced': return replaceOrWait(release, volume.clusterId, 'ClusterSuperseded')
    case 'left': return replaceOrWait(release, undefined, 'WaitingForCluster')
  }
}

function wait (reason: PodWaitReason): PodStart {
  return { kind: 'wait', reason }
}

function namesCluster (claim: Claim | undefined, clusterId: string): boolean {
  return claim?.state === 'closed' && claim.clusterId === clusterId
}

/** Until another cluster has agreed to take the pod, its data may be the last copy. */
function isTakenByOtherCluster ({ offeredId, claimed }: ReleaseState, ownId: string | undefined): boolean {
  if (offeredId === undefined || offeredId === ownId) return false
  // A superseded cluster stops as soon as it can read the claim.
  return findSupersedingNotice(offeredId, claimed) === undefined
}

function replaceOrWait (release: ReleaseState, ownId: string | undefined, reason: PodWaitReason): PodStart {
  return isTakenByOtherCluster(release, ownId) ? { kind: 'replace' } : wait(reason)
}

/** The founder closes the claim before it serves a client. */
function decideBootstrapped (
  { volumeId, clusterId }: VolumeOfKind<'bootstrapped'>, claim: Claim | undefined
): PodStart {
  if (clusterId === undefined) return { kind: 'discard' }
  if (namesCluster(claim, clusterId)) return { kind: 'start' }
  const isFounder = claim?.state === 'open' && claim.volumeId === volumeId
  return isFounder ? { kind: 'write', claim: closeClaim(undefined, clusterId, []) } : { kind: 'discard' }
}

function toStatement ({ name, uid }: Pod, volume: IdleVolume): IdlePod {
  return { name, uid, isEmpty: volume.kind === 'empty' }
}

function toVolumeId (volume: IdleVolume): string {
  return volume.kind === 'empty' ? volume.volumeId : NO_VOLUME_ID
}

function createOpenClaim (pod: Pod, volume: IdleVolume): OpenClaim {
  return { state: 'open', founder: pod.name, volumeId: toVolumeId(volume), idlePods: [toStatement(pod, volume)] }
}

function isStated (pod: Pod, volume: IdleVolume, { idlePods }: ReleaseState): boolean {
  const { isEmpty } = toStatement(pod, volume)
  return idlePods.some(other => other.name === pod.name && other.isEmpty === isEmpty)
}

function writeStatement (pod: Pod, volume: IdleVolume, claim: Claim | undefined): PodStart {
  if (claim === undefined) return { kind: 'write', claim: createOpenClaim(pod, volume) }
  return { kind: 'write', claim: withStatement(claim, toStatement(pod, volume)) }
}

/** Handles a volume that holds another pod's member. The pod waits until a different cluster accepts it. */
function decideMisplaced (pod: Pod, volume: VolumeOfKind<'misplaced'>, release: ReleaseState): PodStart {
  if (isTakenByOtherCluster(release, volume.clusterId)) return { kind: 'set-aside' }
  if (!isStated(pod, volume, release)) return writeStatement(pod, volume, release.claim)
  return wait('VolumeOfAnotherPod')
}

/** Foreign files forbid only a bootstrap. A join leaves them as they are. */
function decideWithoutMember (pod: Pod, volume: VolumeOfKind<'empty' | 'foreign'>, release: ReleaseState): PodStart {
  const { claim, offeredId } = release
  if (claim?.state === 'closed' && offeredId !== undefined) {
    // Remove the pod from `idlePods` before it joins, because a restore assumes that an idle pod has no member.
    if (hasStatement(claim, pod.name)) return { kind: 'write', claim: withoutStatement(claim, pod.name) }
    return { kind: 'join' }
  }
  if (claim === undefined || !isStated(pod, volume, release)) return writeStatement(pod, volume, claim)
  if (claim.state === 'closed') return wait('WaitingForCluster')
  if (volume.kind === 'empty' && !pod.mayBootstrap) return wait('BootstrapDisabled')
  const decision = decideBootstrap({ evidence: listEvidence(volume, release) })
  if (decision.kind === 'refuse') return wait(REFUSAL_REASONS[decision.evidence[0].kind])
  return electFounder(pod, volume, claim, release)
}

const REFUSAL_REASONS: Readonly<Record<ReleaseEvidence['kind'], PodWaitReason>> = {
  'foreign-files': 'ForeignDataFound',
  'other-volume': 'OtherVolumeNotEmpty',
  'release-trace': 'PreviousClusterFound'
}

/** Lists the signs of an existing cluster, starting with the nearest. */
function listEvidence (volume: IdleVolume, { idlePods, trace }: ReleaseState): ReleaseEvidence[] {
  const evidence: ReleaseEvidence[] = []
  if (volume.kind === 'foreign') evidence.push({ kind: 'foreign-files' })
  if (idlePods.some(({ isEmpty }) => !isEmpty)) evidence.push({ kind: 'other-volume' })
  if (trace !== undefined) evidence.push({ kind: 'release-trace' })
  return evidence
}

/** Only the volume that the claim names is bootstrapped, and only once every pod has stated that it is empty. */
function electFounder (pod: Pod, volume: IdleVolume, claim: OpenClaim, release: ReleaseState): PodStart {
  const { idlePods } = release
  const volumeId = toVolumeId(volume)
  const podNames = listPodNames(pod, release.replicas)
  if (!podNames.includes(pod.name)) return wait('ScaledDown')
  // Taking over from a volume that is gone is safe: if it returns, it cannot close the claim, and so never serves.
  const isFounderGone = !podNames.includes(claim.founder)
  const isVolumeGone = claim.founder === pod.name && claim.volumeId !== volumeId
  // The claim may be a copy from before the pods had data, so a new founder needs new statements.
  if (isFounderGone || isVolumeGone) return { kind: 'write', claim: createOpenClaim(pod, volume) }
  if (listSilentPods(podNames, idlePods).length > 0) return wait('WaitingForPods')
  return claim.volumeId === volumeId ? { kind: 'bootstrap' } : wait('WaitingForFounder')
}

/** Returns the names of the pods that have made no statement. */
export function listSilentPods (podNames: readonly string[], idlePods: readonly IdlePod[]): string[] {
  return podNames.filter(podName => !idlePods.some(({ name }) => name === podName))
}
