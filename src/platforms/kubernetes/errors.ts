/** Why a pod waits, or needs attention. These are the reasons of its Events, so they are stable. */
import { LockkeeperError } from '../../lib/errors.ts'
import type { LockkeeperErrorOptions } from '../../lib/errors.ts'
import type { PodWaitReason } from './rules.ts'

export type PodErrorCode =
  | PodWaitReason | 'WaitingForToken' | 'Restoring' | 'ClaimMalformed' | 'RolloutWaiting' | 'PasswordMissing'
  | 'PasswordNotSet' | 'VolumeNotWritable'

/** A failure that the pod reports, and then retries. */
export class PodError extends LockkeeperError {
  override readonly name = 'PodError'
  declare readonly code: PodErrorCode

  constructor (code: PodErrorCode, message: string, options?: LockkeeperErrorOptions) {
    super(message, { ...options, code })
  }
}
