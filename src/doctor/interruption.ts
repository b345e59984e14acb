/** Reports an install or a restore that was interrupted, as by a power failure, and that nothing else will finish. */
import { isHalfApplied, isRestoreRunning } from '../member/fencing/restore-record.ts'
import type { MissingService, Platform } from '../member/platform.ts'
import type { Remedies } from '../member/remedies.ts'
import { findUnfinishedRestore } from '../restore/source.ts'
import { errorFinding, warningFinding } from '../status/findings.ts'
import type { Finding } from '../status/findings.ts'

export interface InterruptionFacts {
  /** `half-applied` if the member cannot start, because its files are those of two clusters. */
  readonly restore: 'none' | 'unfinished' | 'half-applied'
  readonly missingService: MissingService | undefined
}

/** Names the command that finishes the work. A restore also installs the services, so it takes precedence. */
export function diagnoseInterruption ({ restore, missingService }: InterruptionFacts, remedies: Remedies): Finding[] {
  if (restore !== 'none') {
    const keepsMemberDown = restore === 'half-applied' || missingService === 'member'
    const createFinding = keepsMemberDown ? errorFinding : warningFinding
    const remediation = 'To finish it, run the same `lockkeeper restore` command again. If you have chosen another ' +
      'cluster since, join that one instead.'
    return [createFinding('RestoreIncomplete', 'A restore on this host was interrupted.', remediation)]
  }
  const remediation = `If an install was interrupted, ${remedies.start} again, with the same options.`
  switch (missingService) {
    case undefined: return []
    case 'member':
      return [errorFinding('InstallIncomplete', 'This host has a member, but no service runs it.', remediation)]
    case 'server':
      return [warningFinding('InstallIncomplete', 'This node has the CA keys, but no join API.', remediation)]
  }
}

/** Gathers the facts for {@link diagnoseInterruption}. Returns undefined while a restore is still running. */
export async function surveyInterruption (
  { memberDir, findMissingService }: Pick<Platform, 'memberDir' | 'findMissingService'>
): Promise<InterruptionFacts | undefined> {
  if (await isRestoreRunning(memberDir)) return undefined
  const missingService = await findMissingService?.()
  if (await isHalfApplied(memberDir)) return { restore: 'half-applied', missingService }
  return { restore: await findUnfinishedRestore(memberDir) === undefined ? 'none' : 'unfinished', missingService }
}
