import { hostname } from 'node:os'
import { dirname } from 'node:path'
import { isLocked } from '../../lib/directory-lock.ts'
import { handOverLeadership } from '../../member/etcd/handover.ts'
import type { Platform } from '../../member/platform.ts'
import type { Restarter } from '../../plan/restarter.ts'
import { guardRestart } from '../systemd/quorum.ts'
import { RUN_LOCK, Suspension } from './suspension.ts'

/** Returns the restarter of the member `node`. Only `lockkeeper run` restarts its node on request. */
export function processRestarter ({ memberDir, remedies }: Platform, node: string): Restarter {
  const nodeDir = dirname(memberDir.path)
  return {
    needsSystemd: false,
    lockDir: nodeDir,
    // The host may have several members.
    guard: loadOptions => guardRestart(loadOptions, `${node} on ${hostname()}`),
    async restart ({ onEvent, signal }) {
      if (!await isLocked(nodeDir, RUN_LOCK)) {
        const message = 'stop the member now. If a program runs it through lockkeeper/client, restart that. ' +
          `Otherwise, ${remedies.start}`
        onEvent({ kind: 'progress', message })
        return
      }
      await handOverLeadership(memberDir, event => { if (event.kind === 'warning') onEvent(event) })
      const suspension = new Suspension(nodeDir)
      await suspension.take(signal).finally(() => { suspension.release() })
    }
  }
}
