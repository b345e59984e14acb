/**
 * Decides what a starting or running pod does. These functions perform no I/O.
 *
 * One Service must never lead to two clusters. So unlike a host, a pod obeys a signed notice in the claim at once,
 * whatever it has served. Only a later notice in its cluster's favor withdraws it.
 */
import type { FenceNotice } from '../../api/schemas.ts'
import { findLatest, issueTimeMs, lastIssueTimeMs } from '../fencing/rules.ts'
import type { Fence } from '../fencing/rules.ts'
import type { Claim, ClosedClaim, OpenClaim } from './claim.ts'
import { isSurplus, listPodNames } from './pod.ts'
import type { Pod } from './pod.ts'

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

/** Returns the claim, closed for a cluster and with more notices. A pod that was down still needs the earlier ones. */
export function closeClaim (claim: Claim | undefined, clusterId: string, added: readonly FenceNotice[]): ClosedClaim {
  const notices = [...listNotices(claim), ...listUnpublished(added, claim)]
  return { state: 'closed', clusterId, notices, emptyPods: claim?.emptyPods ?? [] }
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
  /** Lift the fence, and publish the notice that withdrew it from now on. */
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
  if (isListedAsEmpty(claim, podName)) return { kind: 'write', claim: withoutStatement(claim, podName) }
  return claim.clusterId === clusterId ? { kind: 'continue' } : { kind: 'report', claimedId: claim.clusterId }
}

// Empty pods

/**
 * Returns the names of the pods whose volumes are empty now.
 * @param podUids the UID of each pod that exists, by name
 */
export function listEmptyPods (claim: Claim | undefined, podUids: ReadonlyMap<string, string>): string[] {
  return claim?.emptyPods.filter(({ name, uid }) => podUids.get(name) === uid).map(({ name }) => name) ?? []
}

function isListedAsEmpty ({ emptyPods }: Claim, podName: string): boolean {
  return emptyPods.some(({ name }) => name === podName)
}

function withoutStatement<C extends Claim> (claim: C, podName: string): C {
  return { ...claim, emptyPods: claim.emptyPods.filter(({ name }) => name !== podName) }
}

function withStatement<C extends Claim> (claim: C, { name, uid }: Pod): C {
  return { ...claim, emptyPods: [...withoutStatement(claim, name).emptyPods, { name, uid }] }
}

// A starting pod

/** What a pod finds on its volume, after it has applied {@link decideClaimFence}. */
export type Volume =
  /** A member with its data. */
  | { readonly kind: 'member' }
  /** No etcd data. `volumeId` is random. */
  | { readonly kind: 'empty', readonly volumeId: string }
  /** A cluster that this volume has bootstrapped, and that has never served. The ID is undefined if unreadable. */
  | { readonly kind: 'bootstrapped', readonly volumeId: string, readonly clusterId: string | undefined }
  /** A cluster that a restore has created, and that has never had the claim. */
  | { readonly kind: 'restored', readonly clusterId: string }
  /** The files of two clusters, because a restore was interrupted while it moved them. */
  | { readonly kind: 'half-restored' }
  | { readonly kind: 'fenced', readonly clusterId: string }
  /** A member that has left its cluster, or was removed from it. */
  | { readonly kind: 'left' }

/** What the Kubernetes API and the other pods say. */
export interface Release {
  /** Undefined if it does not exist. */
  readonly claim: Claim | undefined
  /** The notices in the claim that this volume's CA signed. */
  readonly claimed: readonly FenceNotice[]
  readonly replicas: number
  /** From {@link listEmptyPods}. */
  readonly emptyPods: readonly string[]
  /** Describes a trace of an earlier cluster, if there is one. It is only a hint, but enough not to bootstrap. */
  readonly trace: string | undefined
  /** The cluster of a verified server that has quorum, and has just agreed to take this pod. */
  readonly offeredId: string | undefined
}

export interface PodStartFacts {
  readonly pod: Pod
  readonly volume: Volume
  /** Undefined if the Kubernetes API is unavailable. */
  readonly release: Release | undefined
}

export type WaitReason =
  | 'KubernetesUnavailable' | 'ScaledDown' | 'RestoreIncomplete' | 'ClusterSuperseded' | 'WaitingForCluster'
  | 'BootstrapDisabled' | 'PreviousClusterFound' | 'WaitingForPods' | 'WaitingForFounder'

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
  /** Write this claim, and decide again. */
  | { readonly kind: 'write', readonly claim: Claim }
  | { readonly kind: 'wait', readonly reason: WaitReason }

/** Decides what a pod does next, while it runs no member. */
export function decidePodStart ({ pod, volume, release }: PodStartFacts): PodStart {
  // A member that has its data needs nothing from Kubernetes (I12).
  if (volume.kind === 'member') return { kind: 'start' }
  if (volume.kind === 'half-restored') return wait('RestoreIncomplete')
  if (release === undefined) return wait('KubernetesUnavailable')
  if (volume.kind === 'bootstrapped') return decideBootstrapped(volume, release.claim)
  if (volume.kind === 'restored' && namesCluster(release.claim, volume.clusterId)) return { kind: 'start' }
  if (isSurplus(pod, pod.name, release.replicas)) return wait('ScaledDown')
  switch (volume.kind) {
    case 'empty': return decideEmpty(pod, volume.volumeId, release)
    case 'restored': return replaceOrWait(release, volume.clusterId, 'RestoreIncomplete')
    case 'fenced': return replaceOrWait(release, volume.clusterId, 'ClusterSuperseded')
    case 'left': return replaceOrWait(release, undefined, 'WaitingForCluster')
  }
}

function wait (reason: WaitReason): PodStart {
  return { kind: 'wait', reason }
}

function namesCluster (claim: Claim | undefined, clusterId: string): boolean {
  return claim?.state === 'closed' && claim.clusterId === clusterId
}

/** Until another cluster has agreed to take the pod, its data may be the last copy. */
function replaceOrWait ({ offeredId, claimed }: Release, ownId: string | undefined, reason: WaitReason): PodStart {
  if (offeredId === undefined || offeredId === ownId) return wait(reason)
  // That cluster stops as soon as it can read the claim.
  if (findSupersedingNotice(offeredId, claimed) !== undefined) return wait(reason)
  return { kind: 'replace' }
}

/** The founder closes the claim before it serves a client. */
function decideBootstrapped (
  { volumeId, clusterId }: Extract<Volume, { kind: 'bootstrapped' }>, claim: Claim | undefined
): PodStart {
  if (clusterId === undefined) return { kind: 'discard' }
  if (namesCluster(claim, clusterId)) return { kind: 'start' }
  const isFounder = claim?.state === 'open' && claim.volumeId === volumeId
  return isFounder ? { kind: 'write', claim: closeClaim(undefined, clusterId, []) } : { kind: 'discard' }
}

function openClaim ({ name, uid }: Pod, volumeId: string): OpenClaim {
  return { state: 'open', founder: name, volumeId, emptyPods: [{ name, uid }] }
}

function decideEmpty (pod: Pod, volumeId: string, release: Release): PodStart {
  const { claim, emptyPods, offeredId } = release
  if (claim === undefined) return { kind: 'write', claim: openClaim(pod, volumeId) }
  if (claim.state === 'closed' && offeredId !== undefined) {
    // A restore relies on the statement, so it must be gone before the pod can get any data.
    if (isListedAsEmpty(claim, pod.name)) return { kind: 'write', claim: withoutStatement(claim, pod.name) }
    return { kind: 'join' }
  }
  if (!emptyPods.includes(pod.name)) return { kind: 'write', claim: withStatement(claim, pod) }
  if (claim.state === 'closed') return wait('WaitingForCluster')
  if (!pod.mayBootstrap) return wait('BootstrapDisabled')
  return decideBootstrap(pod, volumeId, claim, release)
}

/** Only the volume that the claim names is bootstrapped, and only while every pod is empty. */
function decideBootstrap (pod: Pod, volumeId: string, claim: OpenClaim, release: Release): PodStart {
  if (release.trace !== undefined) return wait('PreviousClusterFound')
  const podNames = listPodNames(pod, release.replicas)
  if (!podNames.includes(pod.name)) return wait('ScaledDown')
  // Taking over from a volume that is gone is safe: if it returns, it cannot close the claim, and so never serves.
  const isFounderGone = !podNames.includes(claim.founder)
  const isVolumeGone = claim.founder === pod.name && claim.volumeId !== volumeId
  // The claim may be a copy from before the pods had data, so a new founder needs new statements.
  if (isFounderGone || isVolumeGone) return { kind: 'write', claim: openClaim(pod, volumeId) }
  if (podNames.some(name => !release.emptyPods.includes(name))) return wait('WaitingForPods')
  return claim.volumeId === volumeId ? { kind: 'bootstrap' } : wait('WaitingForFounder')
}
