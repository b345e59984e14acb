/** Why a pod waits, or needs attention. These are the reasons of its Events, so they are stable. */
import { LockkeeperError } from '../../lib/errors.ts'
import type { PodWaitReason } from './rules.ts'

export type PodErrorCode =
  | PodWaitReason // From `decidePodStart`.
  | 'WaitingForToken' // No member has published a join token yet.
  | 'Restoring' // `lockkeeper restore` has stopped the member.
  | 'ClaimMalformed' // The claim cannot be parsed.
  | 'RolloutWaiting' // A rollout is stopping this pod, but the quorum needs its member.
  | 'PasswordMissing' // The root password's Secret or key does not exist, or is empty.
  | 'PasswordNotSet' // etcd did not accept the root password.

/** A failure that the pod reports, and then retries. */
export class PodError extends LockkeeperError {
  override readonly name = 'PodError'
  declare readonly code: PodErrorCode

  constructor (code: PodErrorCode, message: string, options?: ErrorOptions) {
    super(message, { ...options, code })
  }
}
