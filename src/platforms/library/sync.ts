/** Syncs the member of a program in the background, as `lockkeeper join` does, but takes no backups. */
import { errorMessage } from '../../lib/errors.ts'
import type { JoinContext } from '../../member/join/context.ts'
import { isActive, readMemberFile } from '../../member/state/member-file.ts'
import { MIN_SYNC_INTERVAL_MS, readDelayMs } from '../../member/sync/schedule.ts'

/** The next check of each member directory. A program calls the client again at every start of etcd. */
const timers = new Map<string, NodeJS.Timeout>()

/**
 * Syncs whenever that is due, while the directory has a member. The timer does not keep the process alive. It ignores
 * the join's signal, which may be a mere deadline.
 */
export function keepSyncing (context: JoinContext, when: 'now' | 'later'): void {
  const { memberDir: { path }, onEvent } = context
  const warn = (message: string): void => { onEvent({ kind: 'warning', code: 'CertificateRenewalFailed', message }) }
  async function check (): Promise<void> {
    const hasMember = await syncIfDue(context, warn).catch((error: unknown) => {
      warn(`cannot sync the member in ${path}: ${errorMessage(error)}`)
      return true
    })
    if (hasMember) keepSyncing(context, 'later')
  }
  clearTimeout(timers.get(path))
  timers.set(path, setTimeout(() => { void check() }, when === 'now' ? 0 : MIN_SYNC_INTERVAL_MS).unref())
}

/** Returns false if the directory has no member to sync. */
async function syncIfDue ({ memberDir, platform }: JoinContext, warn: (message: string) => void): Promise<boolean> {
  if (await readDelayMs(memberDir) > 0) return true
  if (!isActive(await readMemberFile(memberDir))) return false
  const { syncMember } = await import('../../member/sync/sync.ts')
  const { renewalError } = await syncMember(platform)
  if (renewalError !== undefined) warn(renewalError)
  return true
}
