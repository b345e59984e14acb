/**
 * The interfaces through which admission performs I/O: a clock, etcd's membership API, member probes, and a
 * key-value store with leases and transactions. Calls return failures as values, so callers must handle them.
 */
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { LeaderTraffic, Member, MemberId, Probe } from './rules/types.ts'

/**
 * The failures that the protocol distinguishes. src/etcd/client/errors.ts derives them from gRPC codes and messages.
 * `never-sent` guarantees that the request did not leave this process. `ambiguous` means that etcd may have applied it.
 * `timed-out` means that etcd itself gave up waiting, which it does with or without quorum.
 */
export type FailureKind =
  | 'never-sent' | 'ambiguous' | 'canceled'
  | 'no-quorum' | 'timed-out' | 'learner-endpoint'
  | 'unhealthy' | 'not-enough-started' | 'peer-url-exists' | 'member-id-exists' | 'too-many-learners'
  | 'not-in-sync' | 'not-learner' | 'member-not-found'
  | 'lease-not-found' | 'no-space' | 'corrupt' | 'overloaded' | 'auth' | 'invalid' | 'compacted'

export interface EtcdFailure {
  readonly kind: FailureKind
  /** The error message from etcd or gRPC. */
  readonly message: string
}

export type EtcdResult<T> =
  | { readonly ok: true, readonly value: T }
  | { readonly ok: false, readonly failure: EtcdFailure }

/** Returns a successful result. */
export function ok<T> (value: T): EtcdResult<T> {
  return { ok: true, value }
}

/** Returns a failed result. */
export function fail (kind: FailureKind, message: string): { readonly ok: false, readonly failure: EtcdFailure } {
  return { ok: false, failure: { kind, message } }
}

/** Reports whether a failed write may have been applied anyway, or may still be applied later. */
export function isOutcomeUnknown ({ kind }: EtcdFailure): boolean {
  return kind === 'ambiguous' || kind === 'canceled' || kind === 'no-quorum' || kind === 'timed-out'
}

export interface CallOptions {
  readonly timeoutMs: number
  /** Cancels the call before it times out. */
  readonly signal?: AbortSignal | undefined
  /** Makes a member without a leader fail the call at once, instead of waiting for an election. */
  readonly requiresLeader?: boolean
}

export interface KeyValue {
  readonly key: string
  readonly value: string
  readonly createRevision: bigint
  readonly modRevision: bigint
  /** The number of writes since the key was created, starting at 1. A delete resets it. */
  readonly version: number
  /** In decimal, or '0' if the key has no lease. */
  readonly leaseId: string
}

/** An equality condition of a transaction. Both revisions of a missing key are 0. */
export type Compare =
  | { readonly key: string, readonly createRevision: bigint }
  | { readonly key: string, readonly modRevision: bigint }

export type ReadOp =
  | { readonly op: 'get', readonly key: string }
  | { readonly op: 'range', readonly prefix: string, readonly minModRevision?: bigint }

export type Op =
  | ReadOp
  | { readonly op: 'put', readonly key: string, readonly value: string, readonly leaseId?: string | undefined }
  | { readonly op: 'delete', readonly key: string }

export interface Txn {
  readonly compare: readonly Compare[]
  readonly success: readonly Op[]
  readonly failure?: readonly Op[]
}

export interface TxnReply {
  readonly revision: bigint
  readonly succeeded: boolean
  /** One entry per operation in the executed branch. The entry for a write is empty. */
  readonly reads: ReadonlyArray<readonly KeyValue[]>
}

export interface MemberList {
  /** In decimal. */
  readonly clusterId: string
  readonly members: readonly Member[]
}

export type WatchEvent =
  /** The keys were written or deleted. */
  | { readonly kind: 'keys', readonly keys: readonly string[] }
  /** The watch was established or reestablished. Earlier changes may have been missed. */
  | { readonly kind: 'resync' }
  /** The watch was disconnected. */
  | { readonly kind: 'lost' }

/** The key-value store. Keys are relative to Lockkeeper's prefix. Implementations never retry a write. */
export interface Store {
  txn: (txn: Txn, options: CallOptions) => Promise<EtcdResult<TxnReply>>
  /** Grants a lease and returns its ID in decimal. The TTL is rounded up to whole seconds and to etcd's minimum. */
  leaseGrant: (ttlMs: number, options: CallOptions) => Promise<EtcdResult<string>>
  /** Sends a single keep-alive. Fails with `lease-not-found` if the lease has expired or been revoked. */
  leaseKeepAlive: (leaseId: string, options: CallOptions) => Promise<EtcdResult<void>>
  /** Revokes a lease, which deletes its keys. Idempotent. */
  leaseRevoke: (leaseId: string, options: CallOptions) => Promise<EtcdResult<void>>
  /** Performs a serializable read, which works without quorum but may return stale data. */
  readLocal: (reads: readonly ReadOp[], options: CallOptions) => Promise<EtcdResult<TxnReply>>
  /** Subscribes to changes and returns a function that unsubscribes. Events are hints: read before acting on one. */
  onChange: (listener: (event: WatchEvent) => void) => () => void
}

/** etcd's membership API. */
export interface MembershipApi {
  /**
   * Runs a linearizable transaction, then lists the members on the same endpoint. etcd 3.4 serves MemberList from local
   * state, so the transaction acts as a read barrier that brings the endpoint up to date.
   */
  read: (txn: Txn, options: CallOptions) => Promise<EtcdResult<{ readonly reply: TxnReply, readonly list: MemberList }>>
  /** Lists the members from one endpoint's local state, which works without quorum but may be stale. */
  readLocal: (options: CallOptions) => Promise<EtcdResult<MemberList>>
  /** Calls `proposer` if its client URL is verified and needs no login, or else the configured endpoint. */
  addLearner: (peerUrl: string, options: CallOptions, proposer?: Member) => Promise<EtcdResult<MemberId>>
  /** Promotes a learner. Calls `leader` directly if its client URL is verified, since forwarding hides most errors. */
  promote: (id: MemberId, leader: Member | undefined, options: CallOptions) => Promise<EtcdResult<void>>
  /** `proposer` is as for `addLearner`. */
  remove: (id: MemberId, options: CallOptions, proposer?: Member) => Promise<EtcdResult<void>>
  /** Transfers leadership. Only the leader serves this call, so an unverified client URL results in `never-sent`. */
  moveLeader: (leader: Member, to: MemberId, options: CallOptions) => Promise<EtcdResult<void>>
}

/** The etcd flags that must match on all members, as far as a member exposes them. */
export interface EtcdSettings {
  /** The known values by flag name. */
  readonly flags: Readonly<Record<string, string>>
  /** The flags that may be set in the member's environment or configuration file. Any others have etcd's defaults. */
  readonly unknownFlags: readonly string[]
}

export interface ProbeTargets extends MemberList {
  /** A lease that exists now, in decimal. It shows whether a voter without a Status keeps up with the log. */
  readonly leaseId?: string | undefined
}

/** A `strict` probe ends at its timeout, and so cannot open a connection to a distant member. */
export type ProbeMode = 'wait-for-connections' | 'strict'

/**
 * Probes members and joiners directly. No method rejects. `timeoutMs` bounds one round trip, so a call that has to open
 * a connection to a distant host can take up to four times as long.
 */
export interface Prober {
  probe: (list: ProbeTargets, timeoutMs: number, mode?: ProbeMode) => Promise<ReadonlyMap<MemberId, Probe>>
  /** Reports whether the member has applied the grant of a lease. Returns false if the member does not respond. */
  hasLease: (member: Member, leaseId: string, timeoutMs: number) => Promise<boolean>
  /** Reports whether the process listening at `peerUrl` proves knowledge of `challenge`. */
  verifyJoiner: (peerUrl: string, challenge: string, timeoutMs: number) => Promise<boolean>
  /** Reports whether the host at `peerUrl` actively refuses connections to that port. False on a timeout. */
  refusesConnections: (peerUrl: string, timeoutMs: number) => Promise<boolean>
  /** Returns undefined unless the member responds on its client port and confirms that it is the leader. */
  readLeaderTraffic: (leader: Member, timeoutMs: number) => Promise<LeaderTraffic | undefined>
  readSettings: (timeoutMs: number) => Promise<EtcdSettings>
}

/** The log message for each step of a join or removal. The keys are also used as metric labels. */
export const JOIN_STEPS = {
  admitted: 'admitted joiner as a learner',
  adopted: 'adopted orphaned pending member',
  started: 'pending member started',
  promoted: 'promoted member to voter',
  evicted: 'evicting pending member',
  abandoned: 'join abandoned before promotion',
  replaced: 'removing dead voter to replace it',
  removed: 'removed member on request',
  pruned: 'removed dead voter'
} as const

export type JoinStep = keyof typeof JOIN_STEPS

export interface JoinStepFields {
  readonly node: string | undefined
  /** Correlates a joiner's log records, including those written before it has a member ID. */
  readonly peerUrl: string
  readonly member: MemberId
  /** The cause of an eviction or removal. */
  readonly message?: string | undefined
  /** The time from admission to promotion. */
  readonly durationMs?: number | undefined
}

export interface AdmissionLogger extends Logger {
  /** Records a step in the log and the metrics. */
  step: (step: JoinStep, fields: JoinStepFields) => void
}

/** Discards all records. Used by commands that print their own progress. */
export const NOOP_LOGGER: AdmissionLogger = { info: () => undefined, warn: () => undefined, step: () => undefined }

/** Returns a host's IP addresses, or an empty list if the lookup fails or exceeds about a second. Never rejects. */
export type HostResolver = (host: string) => Promise<readonly string[]>

export interface AdmissionDeps {
  readonly clock: Clock
  readonly store: Store
  readonly membership: MembershipApi
  readonly prober: Prober
  readonly resolveHost: HostResolver
  readonly logger: AdmissionLogger
}
