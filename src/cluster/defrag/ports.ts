/** The etcd calls and other inputs that defragmentation needs, in addition to those of admission. */
import type { AdmissionDeps } from '../../admission/ports.ts'
import type { ViewCache } from '../../admission/view.ts'
import type { CallOptions, EtcdResult, Member, MemberId } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'

/** The timeout of the calls that a healthy member answers at once. */
export const QUICK_CALL: CallOptions = { timeoutMs: COMMAND_TIMEOUT_MS }

/** One member's database. */
export interface Database {
  readonly revision: bigint
  readonly sizeBytes: number
  /** The size without free pages, which is about what a defragmentation leaves. */
  readonly inUseBytes: number
  /** Undefined if the quota is disabled, or the member serves no metrics at its client URL. */
  readonly quotaBytes: number | undefined
}

export interface Defragmenter {
  /** Performs a linearizable read on the member. Success proves that it has caught up and is not being defragmented. */
  inspect: (member: Member, options: CallOptions) => Promise<EtcdResult<Database>>
  /** Discards the cluster's history before `revision`, and waits until this member has deleted it. Idempotent. */
  compact: (member: Member, revision: bigint, options: CallOptions) => Promise<EtcdResult<void>>
  /** Rewrites the member's database. etcd continues even if the call is canceled or times out. */
  defragment: (member: Member, options: CallOptions) => Promise<EtcdResult<void>>
  /** Returns the members that have raised a NOSPACE alarm. The cluster rejects writes while there is any. */
  listNoSpaceAlarms: (options: CallOptions) => Promise<EtcdResult<readonly MemberId[]>>
  /** Clears the alarm that one member raised. Idempotent. */
  clearNoSpaceAlarm: (id: MemberId, options: CallOptions) => Promise<EtcdResult<void>>
}

export interface DefragContext {
  readonly deps: AdmissionDeps
  readonly views: ViewCache
  readonly defragmenter: Defragmenter
}

export interface DefragOptions {
  /** This host's name, which waiting joiners see. */
  readonly host: string
  readonly compact: boolean
  readonly dryRun: boolean
  /** Limits each step: waiting for the lock, and compacting, defragmenting or waiting for one member. */
  readonly timeoutMs: number
  /** Stops the run. A defragmentation in progress is awaited, because etcd cannot cancel it. */
  readonly signal: AbortSignal
  readonly onProgress: (message: string) => void
  /** Deletes a file, given relative to etcd's data directory, if this host's member has it. Returns whether it did. */
  readonly deleteLocalCopy?: ((copy: string) => Promise<boolean>) | undefined
}
