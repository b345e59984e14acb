/** Applies the claim to a pod's member, and writes an operator's choice of cluster into it. */
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { enforceFence, observeStopped, pollPeers, selectAuthentic } from '../../member/fencing/fence.ts'
import { liftFence, readFence, readPublishedNotices, saveRecords } from '../../member/fencing/files.ts'
import { describeNotice } from '../../member/fencing/messages.ts'
import { signRecord } from '../../member/fencing/records.ts'
import { timeAfter } from '../../member/fencing/rules.ts'
import { fenceMember } from '../../member/fencing/stop-member.ts'
import { readTrust } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'
import type { Claim } from './claim.ts'
import type { PodContext } from './context.ts'
import type { ReleaseObjects } from './objects.ts'
import { closeClaim, decideClaimFence, decideRunningPod, listNotices } from './rules.ts'
import type { NoticeFacts } from './rules.ts'

/** Gathers what a member knows about the clusters that have replaced each other. */
export async function readNoticeFacts (
  memberDir: MemberDir, member: AdmittedMember, claim: Claim | undefined
): Promise<NoticeFacts> {
  return {
    clusterId: member.clusterId,
    fence: await readFence(memberDir, member),
    claimed: await selectAuthentic(memberDir, listNotices(claim)),
    published: await readPublishedNotices(memberDir, member)
  }
}

/** Fences a member that is not running, or lifts its fence, according to its peers and then to the claim. */
export async function updateFence (
  memberDir: MemberDir, member: AdmittedMember, claim: Claim | undefined
): Promise<void> {
  // Only a fenced member needs this poll. For any other, the joiner polls the peers when it starts the member.
  if ((await readFence(memberDir, member))?.cause === 'notice') {
    await enforceFence(memberDir, member, await pollPeers(memberDir, member), observeStopped())
  }
  const facts = await readNoticeFacts(memberDir, member, claim)
  const decision = decideClaimFence(facts)
  if (decision.kind === 'stop') await fenceMember(memberDir, member, decision.fence)
  if (decision.kind !== 'lift') return
  // With its own copy, the member ignores the withdrawn notice even if an older claim is put back.
  const caKey = (await readTrust(memberDir)).ca?.key
  const addresses = { peerUrls: facts.fence === undefined ? [] : [facts.fence.notice.peerUrl], servers: [] }
  if (caKey !== undefined) await saveRecords(memberDir, member, [signRecord(decision.notice, addresses, caKey)])
  await liftFence(memberDir)
}

/**
 * Compares a running member with the claim once, and applies {@link decideRunningPod}.
 * @throws LockkeeperError if the claim cannot be read or written. The member keeps running.
 */
export async function enforceClaim (context: PodContext): Promise<void> {
  const { pod, memberDir, objects, deps, logger, report } = context
  const { value: claim, write } = await objects.readClaim()
  const member = await readMemberFile(memberDir)
  if (!isActive(member)) return
  const facts = { ...await readNoticeFacts(memberDir, member, claim), podName: pod.name, claim }
  // Quorum affects only what is written, and checking for it must not delay a stop.
  let step = decideRunningPod({ ...facts, hasQuorum: true })
  if (step.kind === 'write' && !await deps.hasQuorum(member)) step = decideRunningPod({ ...facts, hasQuorum: false })
  switch (step.kind) {
    case 'continue':
      return
    case 'stop':
      logger.error({ event: 'member-fenced' }, `stopping the local member: ${describeNotice(step.fence.notice)}`)
      await fenceMember(memberDir, member, step.fence)
      return
    case 'write':
      await write(step.claim)
      return
    case 'report':
      report('ClusterIdMismatch', describeMismatch(context, step.claimedId, member.clusterId))
  }
}

function describeMismatch ({ objects }: PodContext, claimedId: string, clusterId: string): string {
  return `the claim names cluster ${claimedId}, but this member belongs to ${clusterId}, and keeps running. If no ` +
    `pod runs ${claimedId}, the claim is outdated: run ${objects.formatDeleteClaim()}, which changes no data. ` +
    'Otherwise see "Two clusters are serving" in docs/runbooks.md'
}

/**
 * Makes the claim name a cluster, and adds notices against its rivals. Every pod that can read them obeys at once.
 * @param issue returns the notices, given the current claim and a time that follows all of its notices. It may throw
 *   to refuse, and is called again if the claim has changed in the meantime.
 * @returns that time, in milliseconds since the epoch
 * @throws LockkeeperError with the code `KubernetesUnavailable` if the outcome is unknown. It is safe to repeat.
 */
export async function chooseCluster (
  objects: ReleaseObjects, clusterId: string,
  issue: (claim: Claim | undefined, atMs: number) => Promise<readonly FenceNotice[]>
): Promise<number> {
  for (;;) {
    const { value: claim, write } = await objects.readClaim()
    const atMs = timeAfter(listNotices(claim), Date.now())
    const closed = closeClaim(claim, clusterId, await issue(claim, atMs))
    // A restore has given an idle pod a member. Pods that are still idle say so again.
    if (await write({ ...closed, idlePods: [] })) return atMs
  }
}
