/**
 * What the admission protocol needs of the world: a clock, etcd's membership, a look at each member, and a
 * key-value store with leases and transactions. The core gets answers as values: a failure that matters is a case
 * to be handled, not an exception.
 */
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { Member, MemberId, Probe } from './rules/types.ts'

/**
 * Every failure that the protocol tells apart. One table (src/etcd/client/errors.ts) maps (gRPC code, message) to these.
 * never-sent: the request provably never left. ambiguous: it may have been done; only reading back tells.
 */
export type FailureKind =
  | 'never-sent' | 'ambiguous' | 'canceled'
  | 'no-quorum' | 'learner-endpoint'
  | 'unhealthy' | 'not-enough-started' | 'peer-url-exists' | 'member-id-exists' | 'too-many-learners'
  | 'not-in-sync' | 'not-learner' | 'member-not-found'
  | 'lease-not-found' | 'no-space' | 'corrupt' | 'overloaded' | 'auth' | 'invalid' | 'compacted'

export interface EtcdFailure {
  readonly kind: FailureKind
  /** etcd's or gRPC's own words. */
  readonly message: string
}

export type EtcdResult<T> = { readonly ok: true; readonly value: T } | { readonly ok: false; readonly failure: EtcdFailure }

export function ok<T> (value: T): EtcdResult<T> {
  return { ok: true, value }
}

export function fail (kind: FailureKind, message: string): { readonly ok: false; readonly failure: EtcdFailure } {
  return { ok: false, failure: { kind, message } }
}

/** True when a write that failed so may have been done all the same: only reading back tells. */
export function isOutcomeUnknown ({ kind }: EtcdFailure): boolean {
  return kind === 'ambiguous' || kind === 'canceled' || kind === 'no-quorum'
}

/** Every call on etcd has a deadline; some can be given up earlier. */
export interface CallOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
}

export interface KeyValue {
  readonly key: string
  readonly value: string
  readonly createRevision: bigint
  readonly modRevision: bigint
  /** The number of writes since the key was created, starting at 1. Deleting the key resets it. */
  readonly version: number
  /** Decimal; '0' when the key is bound to none. */
  readonly leaseId: string
}

/** Keys here are relative to Lockkeeper's prefix, e.g. `slot`, `line/ab12`. */
export type Compare =
  | { readonly key: string; readonly createRevision: bigint }
  | { readonly key: string; readonly modRevision: bigint }

export type ReadOp =
  | { readonly op: 'get'; readonly key: string }
  | { readonly op: 'range'; readonly prefix: string; readonly minModRevision?: bigint }

export type Op =
  | ReadOp
  | { readonly op: 'put'; readonly key: string; readonly value: string; readonly leaseId?: string | undefined }
  | { readonly op: 'delete'; readonly key: string }

export interface TxnReply {
  readonly revision: bigint
  readonly succeeded: boolean
  /** One entry an operation of the branch that ran: the pairs a read found, none for a write. */
  readonly reads: ReadonlyArray<readonly KeyValue[]>
}

export interface Txn {
  readonly compare: readonly Compare[]
  readonly success: readonly Op[]
  readonly failure?: readonly Op[]
}

export interface MemberList {
  /** Decimal. */
  readonly clusterId: string
  readonly members: readonly Member[]
}

/** keys: these were put or deleted. resync: the watch is on (again), and may have missed changes. lost: it is off. */
export type WatchEvent =
  | { readonly kind: 'keys'; readonly keys: readonly string[] }
  | { readonly kind: 'resync' }
  | { readonly kind: 'lost' }

/** The key-value store under Lockkeeper's prefix. Writes are never repeated by the implementation. */
export interface Store {
  txn: (txn: Txn, options: CallOptions) => Promise<EtcdResult<TxnReply>>
  /** Grants a lease of `ttlMs` (etcd rounds up to whole seconds, and to its minimum); the ID is decimal. */
  leaseGrant: (ttlMs: number, options: CallOptions) => Promise<EtcdResult<string>>
  /** One keep-alive. `lease-not-found` when it is gone. */
  leaseKeepAlive: (leaseId: string, options: CallOptions) => Promise<EtcdResult<void>>
  /** Ends the lease and deletes its keys. A lease that is gone already counts as done. */
  leaseRevoke: (leaseId: string, options: CallOptions) => Promise<EtcdResult<void>>
  /** A serializable read: one endpoint's local belief, which answers without a quorum and may be old. */
  readLocal: (reads: readonly ReadOp[], options: CallOptions) => Promise<EtcdResult<TxnReply>>
  /** Tells of changes under the prefix until the returned function is called. No decision rests on a change alone. */
  onChange: (listener: (change: WatchEvent) => void) => () => void
}

/** etcd's membership calls. */
export interface Membership {
  /**
   * A linearizable transaction and, after it on the same endpoint, the member list: what that endpoint has applied
   * then is current even on 3.4, where a member list is a local answer.
   */
  read: (txn: Txn, options: CallOptions) => Promise<EtcdResult<{ readonly reply: TxnReply; readonly list: MemberList }>>
  /** One endpoint's local belief, for when there is no quorum. */
  readLocal: (options: CallOptions) => Promise<EtcdResult<MemberList>>
  addLearner: (peerUrl: string, options: CallOptions) => Promise<EtcdResult<MemberId>>
  /** `leader`, where known and verified, is asked directly (etcd's forwarding hides most errors). */
  promote: (id: MemberId, leader: Member | undefined, options: CallOptions) => Promise<EtcdResult<void>>
  remove: (id: MemberId, options: CallOptions) => Promise<EtcdResult<void>>
  /** Only the leader itself does it: `never-sent` where its client URL is not known to be its own. */
  moveLeader: (leader: Member, to: MemberId, options: CallOptions) => Promise<EtcdResult<void>>
}

/** What all members of a cluster should have in common, as far as one of them says. */
export interface EtcdSettings {
  readonly quotaBytes?: number | undefined
  readonly heartbeatMs?: number | undefined
  readonly electionMs?: number | undefined
}

/** A look at members and joiners, each with a deadline of its own: never slower than `timeoutMs`, never rejects. */
export interface Prober {
  probe: (list: MemberList, timeoutMs: number) => Promise<ReadonlyMap<MemberId, Probe>>
  /** Whether the member has applied the grant of this lease; false as well when it does not say. */
  hasLease: (member: Member, leaseId: string, timeoutMs: number) => Promise<boolean>
  /** Whether the joiner that knows `challenge` answers at its peer URL. */
  verifyJoiner: (peerUrl: string, challenge: string, timeoutMs: number) => Promise<boolean>
  readSettings: (timeoutMs: number) => Promise<EtcdSettings>
}

/** The steps of a join, and what the log says of each. */
export const JOIN_STEPS = {
  admitted: 'a joiner has been let in',
  adopted: 'taking over a pending member that no server handled',
  started: 'the joiner has started',
  promoted: 'the joiner is a voter',
  evicted: 'removing a joiner that has not become a voter',
  abandoned: 'the join has ended without a new voter',
  replaced: 'removing a dead member to make room for its successor',
  removed: 'a member has been removed on request'
} as const

export type JoinStep = keyof typeof JOIN_STEPS

/** Whom a step is about. By its peer URL a joiner is found in all logs, from its first request on. */
export interface JoinStepFields {
  readonly node: string | undefined
  readonly peerUrl: string
  readonly member: MemberId
  readonly message?: string | undefined
  /** From the request that was admitted to voter. Milliseconds. */
  readonly durationMs?: number | undefined
}

/** Of the core: joins step by step, which are counted too. */
export interface AdmissionLogger extends Logger {
  step: (step: JoinStep, about: JoinStepFields) => void
}

/** For commands that tell in other ways what they do. */
export const NOOP_LOGGER: AdmissionLogger = { info: () => undefined, warn: () => undefined, step: () => undefined }

/** The IP addresses of a host; none where nobody knows it. Answers within a second or so, and never rejects. */
export type HostResolver = (host: string) => Promise<readonly string[]>

export interface AdmissionDeps {
  readonly clock: Clock
  readonly store: Store
  readonly membership: Membership
  readonly prober: Prober
  readonly resolveHost: HostResolver
  readonly logger: AdmissionLogger
}
