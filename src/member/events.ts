/** Progress events. They are passed to `onEvent` and printed by `join --json`. All IDs are hexadecimal. */
import type { ErrorCode } from '../lib/error-codes.ts'
import type { Message } from '../lib/message.ts'

/** The causes of an etcd exit that the joiner can handle. They are also the codes of `retrying` events. */
export type ExitCause =
  | 'RaftLogLost' | 'MemberRemoved' | 'MembershipChanged' | 'PeerUnreachable' | 'PortInUse' | 'AddressMissing'
  | 'SettingsFailed'

export interface WaitingEvent {
  readonly kind: 'waiting'
  /** The server's reason, a `TransientCode` (see errors.ts), or, once etcd is running, `NoLeader` or `Alarm`. */
  readonly reason: string
  readonly detail: string
  /** The zero-based position in the queue. */
  readonly position?: number | undefined
  /** The server's estimate of the time until admission, if it has one. */
  readonly estimatedWaitMs?: number | undefined
}

/** The new member is receiving the cluster's database from the leader. */
export interface SnapshotEvent {
  readonly kind: 'receiving-snapshot'
  readonly receivedBytes: number
  /** The database size when the joiner passed preflight. Undefined if it is unknown or the snapshot has exceeded it. */
  readonly totalBytes?: number | undefined
  /** A whole number from 0 to 100. Undefined if `totalBytes` is. */
  readonly percent?: number | undefined
}

type WarningCode =
  | 'AddressNotLocal' // The peer URL works only behind NAT.
  | 'BackupFailed' // A scheduled backup failed or was skipped. The next sync tries again.
  | 'CaKeysSetAside' // The CA keys of an earlier membership were renamed.
  | 'CertificateRenewalFailed' // The member keeps its current certificate, or the names in it.
  | 'AccessFlagsDiffer' // The member differs from the others in an etcd flag that decides who can use it.
  | 'AccessFlagsUnknown' // Some of those flags could not be compared.
  | 'ClientTermsDiffer' // The member may serve clients on other terms than the other members.
  | 'HandoverFailed' // The member stops without a confirmed transfer of leadership.
  | 'MemberNotReplaced' // A rejoin under another name or peer URL leaves the old member in its cluster.
  | 'OptionIgnored' // The existing member cannot use --name, --peer-url or a setting.
  | 'PeerUrlUnregistered' // The cluster lists another peer URL for the member than the one that it uses.
  | 'SettingsUnknown' // Some of the other members' etcd flags could not be read.
  | 'TokenUnconfirmed' // The token is for another cluster than the existing member's, or may be.
  | 'UpgradeUnsafe' // etcd starts on a later minor version, although its upgrade guide forbids that for now.

export type JoinEvent =
  /** The joiner is requesting a membership. `dataLost` is the ID of the former member whose data was lost. */
  | {
    readonly kind: 'requesting'
    readonly server: string
    readonly node: string
    readonly peerUrl: string
    readonly dataLost?: string | undefined
  }
  /** `--check` succeeded. If the joiner would currently have to wait, `message` explains why. */
  | {
    readonly kind: 'preflight-passed'
    readonly node: string
    readonly peerUrl: string
    readonly message: string | undefined
    /** True if the member would receive the CA keys of a standalone cluster. */
    readonly canServe: boolean
  }
  | WaitingEvent
  /** The joiner found etcd data without a matching state file, and will run the member that owns the data. */
  | { readonly kind: 'adopted', readonly node: string, readonly memberId: string, readonly peerUrl: string }
  | { readonly kind: 'admitted', readonly memberId: string }
  /** etcd was started as a child process. */
  | { readonly kind: 'started', readonly pid: number, readonly dataDir: string }
  | SnapshotEvent
  /** The environment file was written, and the service manager can start etcd. */
  | { readonly kind: 'prepared', readonly node: string, readonly etcdEnvFile: string, readonly isNewMember: boolean }
  /** The member is moving, because an operator set `--peer-url`. */
  | { readonly kind: 'peer-url-changed', readonly node: string, readonly from: string, readonly to: string }
  /** The client URL changed, for example because another process is using the previous port. */
  | { readonly kind: 'client-url-changed', readonly from: string, readonly to: string }
  /** The member is a voter and has a leader. `members` is the cluster size. */
  | {
    readonly kind: 'voter'
    readonly node: string
    readonly clusterId: string
    readonly members: number
    readonly clientUrl: string
    /** Set if the member was a voter before this start. */
    readonly isRestart?: boolean
  }
  | { readonly kind: 'warning', readonly code: WarningCode, readonly message: string }
  /** The old etcd data was renamed to `path`. */
  | { readonly kind: 'data-moved-aside', readonly path: string }
  /** etcd exited with a recoverable error. */
  | { readonly kind: 'retrying', readonly code: ExitCause, readonly message: string }
  /** The member was the leader, and is about to stop. `to` is the name of the new leader. */
  | { readonly kind: 'leadership-transferred', readonly to: string }
  /** etcd is being stopped. `voters` includes this member, and is undefined if etcd did not respond. */
  | { readonly kind: 'stopping', readonly voters: number | undefined }
  /** The member left the cluster or was removed from it. */
  | { readonly kind: 'left', readonly node: string }
  /** The member of an incomplete join was removed from the cluster. */
  | { readonly kind: 'rolled-back', readonly memberId: string }
  /** The member of an incomplete join could not be removed. It blocks other joiners until it starts or is evicted. */
  | { readonly kind: 'rollback-failed', readonly memberId: string }

export type JoinEventListener = (event: JoinEvent) => void

/** The last line that `join --json` prints if it fails. */
export interface JoinErrorEvent extends Message {
  readonly kind: 'error'
  readonly code: ErrorCode
  /** All parts in one line. */
  readonly message: string
}
