/** Drops the old CAs from a member, and restarts it while the others keep quorum. */
import { errorMessage } from '../../lib/errors.ts'
import type { AsOwner } from '../../lib/privileges.ts'
import type { Result } from '../../lib/result.ts'
import { loadMemberOptions, recordMemberEvent } from '../../member/etcd/access.ts'
import type { Platform } from '../../member/platform.ts'
import type { ActiveMember } from '../../member/state/member-file.ts'
import type { Rotation } from '../../pki/trust/rotation-record.ts'
import type { Plan } from '../plan/plan.ts'
import type { Restarter } from '../plan/restarter.ts'
import { applyStep, verifyStep } from '../plan/transaction.ts'
import { waitUntil } from '../plan/wait.ts'
import { checkFinished, removeOldCas } from './finish.ts'
import type { FinishOutcome } from './finish.ts'

const RERUN_OUTCOME = 'The member\'s files have only the new CAs. Run this command again to finish'

export interface FinishingNode {
  readonly platform: Platform
  readonly member: ActiveMember
  readonly asOwner: AsOwner
}

/**
 * Plans `cert rotate-ca finish`.
 * @param rotation the result of `checkFinish`
 */
export function planFinish (node: FinishingNode, rotation: Rotation | undefined, restarter: Restarter): Plan {
  const { platform: { memberDir }, member, asOwner } = node
  const isFinishing = rotation?.phase === 'started' || rotation?.phase === 'finishing'
  let summary = ''
  const check = async (): Promise<Result<FinishOutcome>> =>
    asOwner(async () => checkFinished(memberDir, member, rotation))
      .catch((error: unknown) => ({ ok: false, message: `waiting for the member: ${errorMessage(error)}` }))
  const verify = verifyStep('confirm that the member trusts only the new CAs', async transaction => {
    if (rotation !== undefined) transaction.checkpoint(RERUN_OUTCOME)
    const outcome = await waitUntil(check, transaction)
    for (const message of outcome.review) transaction.onEvent({ kind: 'progress', message })
    summary = outcome.summary
    if (isFinishing) await asOwner(async () => recordMemberEvent(member, 'rotation-finish'))
  })
  const summarize = async (): Promise<string> => summary
  if (!isFinishing) return { steps: [verify], summarize }

  const removal = applyStep('remove the old CAs from the member\'s files', async ({ checkpoint }) => {
    await asOwner(async () => removeOldCas(memberDir, member))
    checkpoint(RERUN_OUTCOME)
  })
  const restart = applyStep('restart the member', restarter.restart)
  const loadOptions = async (): ReturnType<typeof loadMemberOptions> => asOwner(async () => loadMemberOptions(member))
  const restartGuard = restarter.guard(loadOptions)
  return { steps: [removal, restart, verify], restartGuard, summarize }
}
