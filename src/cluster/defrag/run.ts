/** Defragments the voters one at a time, leader last. See "Defragmenting" in docs/protocol.md. */
import { formatMember, voters } from '../../admission/rules/quorum.ts'
import type { ObservedMember } from '../../admission/rules/types.ts'
import { formatDuration } from '../../lib/duration.ts'
import type { ErrorCode } from '../../lib/error-codes.ts'
import { hexId } from '../../lib/etcd.ts'
import type { MemberId } from '../../lib/etcd.ts'
import { retryUntilOk } from '../../lib/poll.ts'
import { formatSize } from '../../lib/size.ts'
import { findNamedCopy } from '../../member/storage/defrag-copies.ts'
import { isOutOfSpaceError } from '../../member/storage/disk.ts'
import { clearNoSpaceAlarm } from './alarm.ts'
import { awaitHealthyCluster, DefragError, lockTtlMs, RETRY_INTERVAL_MS } from './guard.ts'
import type { HealthyCluster, Run } from './guard.ts'
import { QUICK_CALL } from './ports.ts'
import type { Database, DefragContext, DefragOptions } from './ports.ts'

/** The sizes are absent if unknown. */
interface MemberReport {
  /** In hexadecimal. */
  readonly id: string
  readonly name: string
  readonly leader: boolean
  /** `pending` if the run stopped earlier or is a dry run. `skipped` if this host cannot access the member. */
  readonly outcome: 'defragmented' | 'failed' | 'pending' | 'skipped'
  readonly sizeBeforeBytes?: number
  readonly inUseBeforeBytes?: number
  readonly sizeAfterBytes?: number
  readonly quotaBytes?: number | undefined
  readonly durationMs?: number
  /** Why the member was skipped. */
  readonly message?: string
}

export interface DefragReport {
  /** The voters, leader last. Empty if the run could not start. */
  members: readonly MemberReport[]
  /** In decimal. */
  compactedRevision?: string
  /** The state of the NOSPACE alarm. */
  alarm: 'none' | 'active' | 'cleared'
  /** Why the run stopped early, or left the alarm active. */
  error?: { readonly code: ErrorCode, readonly message: string }
}

/** Defragments the voters that this host can access, then clears a NOSPACE alarm. Failures are part of the report. */
export async function defragmentCluster (context: DefragContext, options: DefragOptions): Promise<DefragReport> {
  const run: Run = { ...context, ...options }
  const report: DefragReport = { members: [], alarm: 'none' }
  try {
    await defragmentVoters(run, report)
  } catch (error) {
    if (!(error instanceof DefragError)) throw error
    report.error = { code: error.code, message: error.message }
    if (run.views.latest()?.alarms.includes('NOSPACE') === true) report.alarm = 'active'
  } finally {
    await run.lock?.release()
  }
  return report
}

async function defragmentVoters (run: Run, report: DefragReport): Promise<void> {
  let survey = await awaitHealthyCluster(run)
  const remaining = new Set(survey.accessible.map(({ member }) => member.id))
  run.accessible = new Set(remaining)
  report.members = planMembers(survey)
  if (survey.view.alarms.includes('NOSPACE')) report.alarm = 'active'
  if (remaining.size === 0) throw new DefragError('cannot access any voter at its client URL', { code: 'NoAccess' })
  for (const warning of listDefragWarnings(survey)) run.onProgress(`warning: ${warning}`)
  if (run.dryRun) return

  if (run.compact) {
    report.compactedRevision = String(await compact(run, survey))
    survey = await awaitHealthyCluster(run)
  }
  for (let member = pickNext(survey, remaining); member !== undefined; member = pickNext(survey, remaining)) {
    remaining.delete(member.id)
    await defragment(run, member, report)
    survey = await awaitHealthyCluster(run)
  }
  if (!survey.view.alarms.includes('NOSPACE')) {
    report.alarm = 'none'
    return
  }
  report.alarm = 'active'
  await clearNoSpaceAlarm(run, survey)
  report.alarm = 'cleared'
}

/** Picks a follower if one is left. Leadership can change during the run, so the order is not fixed in advance. */
function pickNext ({ view }: HealthyCluster, remaining: ReadonlySet<MemberId>): ObservedMember | undefined {
  const candidates = view.members.filter(({ id }) => remaining.has(id))
  return candidates.find(({ id }) => id !== view.leader) ?? candidates[0]
}

function planMembers ({ view, accessible, inaccessible }: HealthyCluster): MemberReport[] {
  const identify = ({ id, name }: ObservedMember): Pick<MemberReport, 'id' | 'name' | 'leader'> =>
    ({ id: hexId(id), name, leader: id === view.leader })
  return [
    ...accessible.map(({ member, database: { sizeBytes, inUseBytes, quotaBytes } }): MemberReport => ({
      ...identify(member), outcome: 'pending', sizeBeforeBytes: sizeBytes, inUseBeforeBytes: inUseBytes, quotaBytes
    })),
    ...inaccessible.map(({ member, failure }): MemberReport =>
      ({ ...identify(member), outcome: 'skipped', message: failure.message }))
  ].sort((a, b) => Number(a.leader) - Number(b.leader))
}

function listDefragWarnings ({ view }: HealthyCluster): string[] {
  const warnings: string[] = []
  const voterCount = voters(view).length
  if (voterCount < 3) {
    warnings.push(voterCount === 1
      ? 'this cluster has one voter, so it serves no requests during the defragmentation'
      : 'this cluster has two voters and needs both for quorum, so expect an outage while either is defragmented')
  }
  if (view.alarms.includes('NOSPACE')) {
    warnings.push('etcd cannot store the join lock during a NOSPACE alarm. The alarm blocks joins, but make sure ' +
      'that no other member is being defragmented or restarted')
  }
  return warnings
}

/** Compacts to the current revision. Waits for each member, because defragmenting it earlier would free less. */
async function compact (run: Run, { accessible }: HealthyCluster): Promise<bigint> {
  const revision = accessible[0]?.database.revision ?? 0n
  run.onProgress(`compacting the history up to revision ${revision}`)
  for (const { member } of accessible) {
    const result = await run.defragmenter.compact(member, revision, { timeoutMs: run.timeoutMs, signal: run.signal })
    if (result.ok) continue
    const code = run.signal.aborted ? 'Interrupted' : 'CallFailed'
    throw new DefragError(`cannot compact the history on ${formatMember(member)}: ${result.failure.message}`, { code })
  }
  return revision
}

async function defragment (run: Run, member: ObservedMember, report: DefragReport): Promise<void> {
  const { deps: { clock }, defragmenter, lock } = run
  const update = (fields: Partial<MemberReport>): void => {
    report.members = report.members.map(entry => entry.id === hexId(member.id) ? { ...entry, ...fields } : entry)
  }
  run.onProgress(`defragmenting ${formatMember(member)}`)
  const startedAtMs = clock.now()
  const result = await defragmenter.defragment(member, { timeoutMs: run.timeoutMs })
  update({ outcome: result.ok ? 'defragmented' : 'failed', durationMs: Math.round(clock.now() - startedAtMs) })
  if (result.ok) {
    update({ sizeAfterBytes: (await awaitCaughtUp(run, member)).sizeBytes })
    return
  }

  if (isOutOfSpaceError(result.failure.message)) throw await cleanUpFullDisk(run, member, result.failure.message)
  const message = `cannot defragment ${formatMember(member)}: ${result.failure.message}`
  const probe = await defragmenter.inspect(member, QUICK_CALL)
  // The member is idle again, or is not running at all.
  if (probe.ok || probe.failure.kind === 'never-sent') throw new DefragError(message, { code: 'CallFailed' })
  lock?.markUnconfirmed()
  const suffix = lock === undefined ? '' : `, so the join lock stays for up to ${formatDuration(lockTtlMs(run))}`
  throw new DefragError(`${message}. The member may still be defragmenting${suffix}`, { code: 'Timeout' })
}

/** Deletes etcd's incomplete copy of the database if it is on this host, and returns the error that ends the run. */
async function cleanUpFullDisk (run: Run, member: ObservedMember, etcdError: string): Promise<DefragError> {
  const inUseBytes = member.status?.dbSizeInUseBytes
  const size = inUseBytes === undefined ? '' : ` (about ${formatSize(inUseBytes)})`
  const cause = `the disk of ${formatMember(member)} has no room for a second copy of its data${size}`
  const copy = findNamedCopy(etcdError)
  const isDeleted = copy !== undefined && await run.deleteLocalCopy?.(copy).catch(() => false) === true
  const aftermath = isDeleted
    ? `Deleted the incomplete copy ${copy}, which had filled that disk`
    : 'The incomplete copy may keep that disk full, and etcd exits if it cannot write. On that host, delete any ' +
      'member/snap/db.tmp.* in etcd\'s data directory now'
  return new DefragError(`${cause}. ${aftermath}`, { code: 'InsufficientDiskSpace' })
}

/** Waits until the member has applied the writes that it missed. */
async function awaitCaughtUp (run: Run, member: ObservedMember): Promise<Database> {
  const { deps: { clock }, timeoutMs, signal } = run
  const polling = { intervalMs: RETRY_INTERVAL_MS, timeoutMs, signal, clock }
  const result = await retryUntilOk(async () => run.defragmenter.inspect(member, QUICK_CALL), polling)
  if (result.ok) return result.value
  if (signal.aborted) throw new DefragError('interrupted', { code: 'Interrupted' })
  throw new DefragError(`${formatMember(member)} did not catch up within ${formatDuration(timeoutMs)}: ` +
    result.failure.message, { code: 'Timeout' })
}
