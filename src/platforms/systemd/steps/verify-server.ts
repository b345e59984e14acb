/** Verifies an installed join API, without mistaking a slow etcd for a failed installation. */
import { verifyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { errorCode } from '../../../lib/errors.ts'
import type { Readiness } from '../../../server/health.ts'
import { SERVICES } from '../units.ts'
import { waitForService } from '../wait.ts'
import type { ServiceWatch } from '../wait.ts'

const SLOW_WARNING = 'the join API is running, but admits no members while etcd is this slow. Run `lockkeeper doctor`'

interface ServerChecks {
  readonly checkReady: () => Promise<Readiness>
  /** Reports whether the server's etcd completes a linearizable read, given more time than the server allows it. */
  readonly confirmQuorum: () => Promise<boolean>
  /** A new member that must stay up during the same period. */
  readonly newMember?: ServiceWatch | undefined
}

/** Waits until the server is ready, or is unready only because etcd is slow and etcd has confirmed its quorum. */
export function verifyServerStep ({ checkReady, confirmQuorum, newMember }: ServerChecks): Step {
  return verifyStep('confirm that the join API is ready', async transaction => {
    const { checkpoint, onEvent } = transaction
    const samples: Readiness[] = []
    try {
      await waitForService(SERVICES.server.name, async () => {
        const readiness = await checkReady()
        samples.push(readiness)
        return readiness.isEtcdSlow === true && await confirmQuorum() ? { ok: true } : readiness
      }, transaction, newMember)
    } catch (error) {
      // A rollback may remove a voter. The server's exit justifies that, but a slow etcd does not.
      const hasExited = errorCode(error) === 'ServiceFailed'
      const wasEtcdSlow = samples.some(({ isEtcdSlow }) => isEtcdSlow)
      if (wasEtcdSlow && !hasExited) checkpoint('Nothing was rolled back. Run `lockkeeper doctor`, and try again')
      throw error
    }
    if (samples.at(-1)?.isEtcdSlow === true) onEvent({ kind: 'warning', code: 'QuorumUnknown', message: SLOW_WARNING })
  })
}
