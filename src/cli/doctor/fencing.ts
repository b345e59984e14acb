/** Findings about the fence of the local member, and about the notices and service records that concern it. */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { pollPeers } from '../../member/fencing/fence.ts'
import { readFence, readServedAtMs, readServiceTimesMs } from '../../member/fencing/files.ts'
import { describeLateWrites, describeNotice } from '../../member/fencing/messages.ts'
import { findLatest, isInFuture, issueTimeMs, listServingSuccessors } from '../../member/fencing/rules.ts'
import type { Fence } from '../../member/fencing/rules.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import type { AdmittedMember } from '../../member/state/member-file.ts'

/** What the local member and its peers know about restores of its cluster. */
export interface FencingSurvey {
  readonly etcdDir: string
  readonly fence: Fence | undefined
  /** The authentic notices against the cluster that the peers publish. */
  readonly notices: readonly FenceNotice[]
  /** The successors that are serving. */
  readonly servingIds: readonly string[]
  /** The cluster's service record. Like the times below, in milliseconds since the epoch. */
  readonly servedAtMs: number
  /** The times on this host's disk that count as serving, even if they are in the future. */
  readonly recordedTimesMs: readonly number[]
  readonly nowMs: number
}

/** Reads the local member's fencing state, and polls its peers. Changes nothing. */
export async function surveyFencing (memberDir: MemberDir, member: AdmittedMember): Promise<FencingSurvey> {
  const { clusterId } = member
  const evidence = await pollPeers(memberDir, member)
  return {
    etcdDir: memberDir.findEtcdDir(),
    fence: await readFence(memberDir, member),
    notices: evidence.notices.filter(notice => notice.clusterId === clusterId),
    servingIds: listServingSuccessors(clusterId, evidence.notices, evidence.quorumIds),
    servedAtMs: Math.max(evidence.servedAtMs, await readServedAtMs(memberDir, member)),
    recordedTimesMs: await readServiceTimesMs(memberDir, member),
    nowMs: Date.now()
  }
}

/** Reports writes that may have preceded the fence, a notice that is ignored, and times in the future. */
export function diagnoseFencing (survey: FencingSurvey): Finding[] {
  const findings = [diagnoseLateWrites(survey), diagnoseIgnoredNotice(survey), diagnoseFutureTime(survey)]
  return findings.filter(finding => finding !== undefined)
}

function diagnoseLateWrites ({ fence, etcdDir }: FencingSurvey): Finding | undefined {
  if (fence?.hadQuorum !== true) return undefined
  const { message, remediation } = describeLateWrites(fence.notice, etcdDir)
  return createFinding('ServedAfterRestore', `${message}.`, `${remediation}.`)
}

/** Reports a notice whose successor is not serving. One that is serving is reported as a split brain instead. */
function diagnoseIgnoredNotice ({ fence, notices, servingIds, servedAtMs }: FencingSurvey): Finding | undefined {
  if (fence !== undefined) return undefined
  const unrefuted = notices.filter(notice => issueTimeMs(notice) > servedAtMs)
  const notice = findLatest(unrefuted.filter(({ supersededBy }) => !servingIds.includes(supersededBy)))
  if (notice === undefined) return undefined
  return createFinding('NoticeIgnored',
    `A notice says that ${describeNotice(notice)}. That cluster was not seen serving, so this member may run.`,
    `To keep this cluster, run \`lockkeeper fence ${notice.supersededBy}\` on a node with quorum and the CA keys. ` +
    'To keep the other one, run `lockkeeper doctor` on its host, and fix what keeps it from serving.')
}

function diagnoseFutureTime ({ notices, recordedTimesMs, nowMs }: FencingSurvey): Finding | undefined {
  const latestMs = Math.max(...recordedTimesMs, ...notices.map(issueTimeMs))
  if (!isInFuture(latestMs, nowMs)) return undefined
  return createFinding('TimeInFuture',
    `A service record or a fence notice is dated ${new Date(latestMs).toISOString()}, which is in the future. A ` +
    'clock is or was wrong, so it is ignored.')
}
