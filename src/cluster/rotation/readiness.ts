/** Finds out whether every member can take part in a rotation, while a missing one can still be replaced. */
import { readConfirmedView } from '../../admission/confirm.ts'
import { readyVoters } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import { readFlagReports } from '../../admission/state/stored-settings.ts'
import { startViewCache } from '../../admission/view.ts'
import { toAdmissionDeps } from '../../etcd/connect.ts'
import { LockkeeperError } from '../../lib/errors.ts'
import { hexId } from '../../lib/etcd.ts'
import type { Store } from '../../lib/etcd.ts'
import { poll } from '../../lib/poll.ts'
import { skipRepeats } from '../../lib/progress.ts'
import { withMemberEtcd } from '../../member/etcd/access.ts'
import { readMemberFences } from '../../member/fencing/state.ts'
import { READINESS_FIELD } from '../../member/rotation/report.ts'
import { MemberDir } from '../../member/state/directory.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import { decideStart } from './rules.ts'
import type { StartDecision, StartFacts } from './rules.ts'

/** A member that has just joined may report only with its second sync, which is a minute after the first. */
const REPORT_POLLING = { intervalMs: 1_000, timeoutMs: 80_000 }

/**
 * Decides whether a rotation may begin, and waits for the members that have not reported yet.
 * @throws LockkeeperError if etcd has no quorum
 */
export async function awaitReadiness (
  memberDir: MemberDir, member: ActiveMember, onWait: (message: string) => void
): Promise<Exclude<StartDecision, { kind: 'wait' }>> {
  const reportWait = skipRepeats(onWait)
  const decision = await withMemberEtcd(member, async etcd => {
    const views = startViewCache(toAdmissionDeps(etcd))
    return poll(async () => {
      const result = decideStart(await gatherFacts(memberDir, member, etcd.store, await readConfirmedView(views)))
      if (result.kind === 'wait') reportWait(result.blocker.summary)
      return result
    }, ({ kind }) => kind !== 'wait', REPORT_POLLING).finally(async () => views.close())
  })
  return decision.kind === 'wait' ? { ...decision, kind: 'refuse' } : decision
}

async function gatherFacts (
  memberDir: MemberDir, member: ActiveMember, store: Store, view: ClusterView | undefined
): Promise<StartFacts> {
  const reports = await readFlagReports(store, view?.members.map(({ id }) => hexId(id)) ?? [])
  const fences = await readMemberFences(memberDir, member, store)
  if (view?.stale !== false || !reports.ok || fences === undefined) {
    throw new LockkeeperError('cannot check the members: etcd did not confirm them',
      { code: 'CallFailed', hint: 'Run `lockkeeper status`' })
  }
  const readyIds = readyVoters(view).map(({ id }) => id)
  const members = view.members.map(listed => {
    const id = hexId(listed.id)
    // This node has just checked itself.
    const report = id === member.memberId ? { [READINESS_FIELD]: 'ready' } : reports.value.get(id)
    const readiness = report && (report[READINESS_FIELD] ?? '')
    return { ...listed, isReadyVoter: readyIds.includes(listed.id), readiness }
  })
  return { members, rivalIds: fences.conflicts.map(({ clusterId }) => clusterId), alarms: view.alarms }
}
