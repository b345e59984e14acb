/** Pauses and resumes admission, for a route or for an application. */
import type { Pause } from '../admission/rules/types.ts'
import type { AdmissionService } from '../admission/start.ts'
import { Problem } from './problems.ts'

/**
 * Pauses admission on all servers.
 * @throws Problem (503) if etcd does not confirm it
 */
export async function pauseAdmission (
  admission: AdmissionService, user: string, reason = 'no reason given'
): Promise<Pause> {
  const pause = { user, reason, since: new Date().toISOString() }
  await storePause(admission, pause)
  return pause
}

/** Undoes {@link pauseAdmission}, and fails like it. */
export async function resumeAdmission (admission: AdmissionService): Promise<void> {
  await storePause(admission, undefined)
}

async function storePause ({ setPause, views }: AdmissionService, pause: Pause | undefined): Promise<void> {
  const result = await setPause(pause)
  if (!result.ok) {
    throw new Problem('EtcdUnreachable', `etcd did not confirm the change: ${result.failure.message}. ` +
      'It may or may not have been applied, so retry the request')
  }
  // Otherwise the caller's next request could be answered from a view that predates the change.
  await views.refresh()
}
