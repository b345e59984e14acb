/** Reports an install or a restore that was interrupted, as by a power failure, and that nothing else will finish. */
import { createFinding } from '../../api/status/findings.ts'
import type { Finding } from '../../api/status/findings.ts'
import { findUnfinishedRestore } from '../../cluster/restore/source.ts'
import { HALF_APPLIED_HINT, isHalfApplied, isRestoreRunning } from '../../member/fencing/restore-record.ts'
import type { MissingService, Platform } from '../../member/platform.ts'
import { unfinishedRestoreHint } from '../../member/remedies.ts'
import type { Remedies } from '../../member/remedies.ts'
import { readMoveAsideId } from '../../member/state/member-file.ts'

const RESTORE_MESSAGE = 'A restore on this host was interrupted.'

export interface InterruptionFacts {
  /** `half-applied` if the member cannot start, because its files are those of two clusters. */
  readonly restore: 'none' | 'unfinished' | 'half-applied'
  readonly missingService: MissingService | undefined
  /** The value of --move-aside that selects the local member. */
  readonly memberId: string
}

/** Names the command that finishes the work. A restore also installs the services, so it takes precedence. */
export function diagnoseInterruption (facts: InterruptionFacts, remedies: Remedies): Finding[] {
  const { restore, missingService, memberId } = facts
  if (restore === 'half-applied') return [createFinding('RestoreIncomplete', RESTORE_MESSAGE, `${HALF_APPLIED_HINT}.`)]
  if (restore === 'unfinished') {
    const hint = `${unfinishedRestoreHint(memberId, remedies)}.`
    const severity = missingService === 'member' ? 'error' : 'warning'
    return [createFinding('RestoreIncomplete', RESTORE_MESSAGE, hint, severity)]
  }
  const remediation = `If an install was interrupted, ${remedies.start} again, with the same options.`
  switch (missingService) {
    case undefined: return []
    case 'member':
      return [createFinding('InstallIncomplete', 'This host has a member, but no service runs it.', remediation)]
    case 'server':
      return [createFinding('InstallIncomplete', 'This node has the CA keys, but no join API.', remediation, 'warning')]
    case 'sync':
      return [createFinding('SyncStopped',
        'The service that renews this member\'s certificates and takes its backups is stopped.',
        `To start it, ${remedies.start} again, with the same options.`)]
  }
}

/** Gathers the facts for {@link diagnoseInterruption}. Returns undefined while a restore is still running. */
export async function surveyInterruption (
  { memberDir, services }: Pick<Platform, 'memberDir' | 'services'>
): Promise<InterruptionFacts | undefined> {
  if (await isRestoreRunning(memberDir)) return undefined
  const facts = { missingService: await services?.findMissing(), memberId: await readMoveAsideId(memberDir) }
  if (await isHalfApplied(memberDir)) return { ...facts, restore: 'half-applied' }
  return { ...facts, restore: await findUnfinishedRestore(memberDir) === undefined ? 'none' : 'unfinished' }
}
