import type { Restarter } from '../../cluster/plan/restarter.ts'
import { isLocked } from '../../lib/directory-lock.ts'
import { handOverLeadership } from '../../member/etcd/handover.ts'
import type { Platform } from '../../member/platform.ts'
import { guardRestart } from '../systemd/quorum.ts'
import { RUN_LOCK, Suspension } from './suspension.ts'

/**
 * Returns the restarter of the member `node`. Only `lockkeeper run` and the client's `runMember` restart on request.
 * @param nodeDir where those have their locks
 */
export function processRestarter ({ memberDir, remedies }: Platform, node: string, nodeDir: string): Restarter {
  return {
    needsSystemd: false,
    lockDir: nodeDir,
    guard: guardRestart,
    async restart ({ onEvent, signal }) {
      if (!await isLocked(nodeDir, RUN_LOCK)) {
        onEvent({ kind: 'progress', message: `${node} must restart, so stop the member now. Then ${remedies.start}` })
        return
      }
      await handOverLeadership(memberDir, event => { if (event.kind === 'warning') onEvent(event) })
      const suspension = new Suspension(nodeDir)
      await suspension.take(signal).finally(() => { suspension.release() })
    }
  }
}
