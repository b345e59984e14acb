/** The errors of `join` and `leave`. */
import type { ErrorCode } from '../lib/error-codes.ts'
import { LockkeeperError, UsageError } from '../lib/errors.ts'
import type { LockkeeperErrorOptions } from '../lib/errors.ts'
import type { Message } from '../lib/message.ts'

/** A transient condition. `join` reports it in `waiting` events and retries; `join --check` fails with it. */
export type TransientCode =
  | 'ServerUnreachable' | 'UnexpectedResponse' | 'JoinerUnreachable' | 'PeerUnreachable' | 'LatencyTooHigh'
  | 'PeerUnresolvable' | 'InsufficientDiskSpace' | 'AddressMissing' | 'TokenUnavailable'

/** The options are invalid, or conflict with the state of this host. */
export class MemberUsageError extends UsageError {
  constructor (code: ErrorCode, message: string | Message, options?: LockkeeperErrorOptions) {
    super(message, { ...options, code })
  }
}

/** A failure other than a usage error, a refusal or an etcd exit. */
export class JoinError extends LockkeeperError {
  override readonly name = 'JoinError'

  constructor (code: ErrorCode, message: string | Message, options?: LockkeeperErrorOptions) {
    super(message, { ...options, code })
  }
}

/** The abort reason for a member that a restore is waiting for. It stops without handing over leadership. */
export class UrgentStop extends Error {
  override readonly name = 'UrgentStop'

  constructor () {
    super('`lockkeeper restore` has stopped the member')
  }
}
