/** Gathers the facts for {@link decidePodStart}, and applies its decision. */
import { canBootstrapIn } from '../../cluster/bootstrap/bootstrap.ts'
import { errorMessage } from '../../lib/errors.ts'
import { explainFence, selectAuthentic } from '../../member/fencing/fence.ts'
import { readFence } from '../../member/fencing/files.ts'
import type { FenceExplanation } from '../../member/fencing/messages.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isAdmitted, readMemberFile } from '../../member/state/member-file.ts'
import type { AdmittedMember, MemberFile } from '../../member/state/member-file.ts'
import type { Claim } from './claim.ts'
import type { PodContext } from './context.ts'
import { PodError } from './errors.ts'
import { rememberSources } from './imports.ts'
import { updateFence } from './notices.ts'
import type { Versioned } from './objects.ts'
import { explainForeignData, explainMisplacedMember, explainOutdatedImport } from './other-data.ts'
import { formatDeleteVolumes, formatKubectl, listPodNames } from './pod.ts'
import { decidePodStart, listNotices, listSilentPods } from './rules.ts'
import type { PodStart, PodWaitReason, ReleaseState, Volume } from './rules.ts'
import {
  bootstrapVolume, discardBootstrap, findOtherOwner, markClaimed, readVolume, removeVolumeId, saveVolumeId,
  setMemberDirAside
} from './volume.ts'

/** What the pod's loop does next. */
export type PodAction =
  | { readonly kind: 'start' }
  /** `moveAside` is the ID of the member that the new one replaces. */
  | { readonly kind: 'join', readonly moveAside: string | undefined }
  | { readonly kind: 'decide-again' }
  | { readonly kind: 'wait', readonly error: unknown }

/** What the pod has found out about its release. */
interface Inquiry {
  readonly release?: ReleaseState
  readonly writeClaim?: Versioned<Claim | undefined>['write']
  /** Why there is no release, or else why there is no offer. */
  readonly failure?: unknown
}

/** What the pod knew when it decided. */
interface Findings {
  readonly member: MemberFile | undefined
  readonly volume: Volume
  readonly inquiry: Inquiry
}

/**
 * Takes one step toward running a member.
 * @throws Error if the volume or the claim cannot be changed
 */
export async function prepareStart (context: PodContext): Promise<PodAction> {
  const { pod, memberDir } = context
  const member = await readMemberFile(memberDir)
  if (isAdmitted(member)) await refreshFence(context, member)
  const volume = await readVolume(pod, memberDir)
  // A member that may run needs neither the Kubernetes API nor another pod.
  const isDecidedLocally = volume.kind === 'member' || volume.kind === 'outdated'
  const inquiry: Inquiry = isDecidedLocally ? {} : await inquire(context)
  const step = decidePodStart({ pod, volume, release: inquiry.release })
  return applyDecision(context, step, { member, volume, inquiry })
}

/** Fences the member or lifts its fence, according to the claim and its peers. */
async function refreshFence ({ pod, memberDir, objects }: PodContext, member: AdmittedMember): Promise<void> {
  // The member of another pod makes no requests, not even about its fence.
  if (await findOtherOwner(pod, memberDir) !== undefined) return
  // A claim that cannot be read is no evidence.
  const claim = await objects.readClaim().catch(() => undefined)
  await updateFence(memberDir, member, claim?.value)
}

async function applyDecision (context: PodContext, step: PodStart, findings: Findings): Promise<PodAction> {
  const { memberDir } = context
  const { member, volume, inquiry } = findings
  switch (step.kind) {
    case 'start':
      await removeVolumeId(memberDir)
      if (volume.kind === 'restored') await markClaimed(memberDir)
      return step
    case 'join':
      await prepareJoin(memberDir, inquiry)
      // The joiner refuses to run a member that has left, even without its data.
      return { kind: 'join', moveAside: member?.phase === 'left' ? member.memberId : undefined }
    case 'replace':
      await prepareJoin(memberDir, inquiry)
      return { kind: 'join', moveAside: member?.memberId }
    case 'bootstrap':
      await bootstrapVolume(context)
      return { kind: 'decide-again' }
    case 'discard':
      await discardBootstrap(memberDir)
      return { kind: 'decide-again' }
    case 'set-aside':
      await setMemberDirAside(context)
      return { kind: 'decide-again' }
    case 'write':
      if (volume.kind === 'empty' && step.claim.state === 'open') await saveVolumeId(memberDir, volume.volumeId)
      await inquiry.writeClaim?.(step.claim)
      return { kind: 'decide-again' }
    case 'wait':
      return { kind: 'wait', error: await explainWait(context, step.reason, inquiry) }
  }
}

async function prepareJoin (memberDir: MemberDir, { release }: Inquiry): Promise<void> {
  await removeVolumeId(memberDir)
  if (release?.offeredId !== undefined) await rememberSources(memberDir, release.offeredId)
}

/** Requests an offer from the other pods, and reads the release's objects. Changes nothing, and never throws. */
async function inquire (context: PodContext): Promise<Inquiry> {
  let offeredId: string | undefined
  let offerFailure: unknown
  try {
    offeredId = await context.deps.requestOffer(context)
  } catch (error) {
    offerFailure = error
  }
  try {
    // The claim comes second, because the offer can take long enough for an operator to choose another cluster.
    const { value: claim, write } = await context.objects.readClaim()
    const release = await readRelease(context, claim, offeredId)
    return { release, writeClaim: write, failure: offerFailure }
  } catch (error) {
    return { failure: error }
  }
}

async function readRelease (
  context: PodContext, claim: Claim | undefined, offeredId: string | undefined
): Promise<ReleaseState> {
  const { memberDir, objects } = context
  const { replicas } = await objects.countPods()
  return {
    claim,
    claimed: await selectAuthentic(memberDir, listNotices(claim)),
    replicas,
    idlePods: await objects.listIdlePods(claim),
    trace: claim?.state === 'open' ? await findTrace(context, replicas) : undefined,
    offeredId
  }
}

/** Looks for traces of an earlier cluster that no pod would report. */
async function findTrace ({ pod, memberDir, objects }: PodContext, replicas: number): Promise<string | undefined> {
  if (!canBootstrapIn(memberDir)) return 'this volume has belonged to a cluster'
  const { clusterId } = (await objects.readSecret('join')).value
  if (clusterId !== undefined) return `the Secret ${pod.statefulSet}-join belongs to cluster ${clusterId}`
  const retained = (await objects.listVolumes()).find(volume => volume.ordinal >= replicas && volume.mayHaveData)
  return retained && `the volume ${retained.name} has no pod, and may have data`
}

async function explainWait (
  context: PodContext, reason: PodWaitReason, { release, failure }: Inquiry
): Promise<unknown> {
  const { pod, memberDir } = context
  const { replicas = 0, idlePods = [] } = release ?? {}
  const explain = (message: string): PodError => new PodError(reason, message)
  const restore = `restore a backup with ${formatKubectl(pod, `exec -i ${pod.name} -- lockkeeper restore --yes -`)}`
  switch (reason) {
    case 'KubernetesUnavailable':
    case 'WaitingForCluster':
      return failure ?? explain('the only cluster that would take this pod has been superseded, and is about to stop')
    case 'ScaledDown':
      return explain('the StatefulSet no longer includes this pod')
    case 'RestoreIncomplete':
      return explain('the restore on this pod has not finished. Run the same `lockkeeper restore` command again. If ' +
        'another cluster has quorum by then, this pod joins it, and keeps its data under another name')
    case 'ClusterSuperseded':
      return explain(await describeFencedPod(context, failure))
    case 'BootstrapDisabled':
      return explain(`bootstrapping is disabled. Start a pod that has data, or ${restore}`)
    case 'PreviousClusterFound':
      return explain(`refusing to bootstrap: ${release?.trace ?? ''}. Start a pod that has data. If all data is ` +
        `lost, ${restore}, or start over: uninstall the release, and run ${formatDeleteVolumes(pod)}`)
    case 'WaitingForPods': {
      const silent = listSilentPods(listPodNames(pod, replicas), idlePods)
      return explain(`cannot bootstrap yet: ${silent.join(', ')} may have data from an earlier cluster. ` +
        'Every pod must start first. If one stays down, check its events')
    }
    case 'WaitingForFounder':
      return explain('another pod is bootstrapping the cluster. If this persists, check the logs of the others')
    case 'VolumeOfAnotherPod':
      return explain(formatExplanation(await explainMisplacedMember(pod, memberDir)))
    case 'ImportOutdated':
      return explain(formatExplanation(await explainOutdatedImport(pod, memberDir)))
    case 'ForeignDataFound':
      return explain(`refusing to bootstrap: ${formatExplanation(await explainForeignData(pod, memberDir))}`)
    case 'OtherVolumeNotEmpty': {
      const names = idlePods.filter(({ isEmpty }) => !isEmpty).map(({ name }) => name)
      return explain(`refusing to bootstrap: there is data on the volume of ${names.join(', ')}. ` +
        `To see what it is, and how to use it, run ${formatKubectl(pod, `events --for pod/${names[0] ?? ''}`)}`)
    }
  }
}

function formatExplanation (explanation: FenceExplanation | undefined): string {
  if (explanation === undefined) return 'the volume has just changed'
  return `${explanation.message}. ${explanation.remediation}`
}

async function describeFencedPod ({ platform, memberDir }: PodContext, offerFailure: unknown): Promise<string> {
  const member = await readMemberFile(memberDir)
  const fence = await readFence(memberDir, member)
  if (!isAdmitted(member) || fence === undefined) return 'the fence has just been lifted'
  const { message, remediation } = await explainFence(platform, member, fence.notice)
  const cause = offerFailure === undefined ? '' : `. It cannot yet: ${errorMessage(offerFailure)}`
  return `${message}. ${remediation}${cause}`
}
