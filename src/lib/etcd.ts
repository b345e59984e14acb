/** The etcd types that every layer uses: members, the results of calls, and the interface to the key-value store. */

/** etcd's default port for connections between members. */
export const PEER_PORT = 2380

declare const memberIdBrand: unique symbol

/** An etcd member ID: a uint64 as a decimal string. A JS number would lose digits above 2^53. */
export type MemberId = string & { readonly [memberIdBrand]: never }

/** Brands a decimal string from etcd as a member ID. */
export function memberId (decimal: string): MemberId {
  return decimal as MemberId
}

/** Formats a member ID in hexadecimal, as etcdctl does. The API and the logs use this form. */
export function hexId (id: MemberId): string {
  return BigInt(id).toString(16)
}

/** Parses a hexadecimal member ID. Returns undefined if it is malformed. */
export function memberIdFromHex (hex: string): MemberId | undefined {
  if (!/^[0-9a-fA-F]{1,16}$/.test(hex)) return undefined
  return memberId(BigInt(`0x${hex}`).toString(10))
}

/** A MemberList entry. `name` and `clientUrls` are empty until the member starts and publishes its attributes. */
export interface Member {
  readonly id: MemberId
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly clientUrls: readonly string[]
  readonly isLearner: boolean
  /** Set for the member that served the list, if it did so on loopback: that client URL. */
  readonly localUrl?: string | undefined
}

/** Returns the peer URL by which logs and records identify a member. etcd rejects a member that has none. */
export function primaryPeerUrl ({ peerUrls }: Pick<Member, 'peerUrls'>): string {
  return peerUrls[0] ?? ''
}

/** Reports whether a member has published its attributes. As in etcd, a dead member still counts as started. */
export function isStarted (member: Member): boolean {
  return member.name !== '' || member.clientUrls.length > 0
}

/** Returns the configured endpoints on this host that have led to one of the members. */
export function listLocalUrls (members: readonly Member[]): string[] {
  return members.flatMap(({ localUrl }) => localUrl ?? [])
}

/** Reports whether a member is a learner or an unstarted voter. */
export function isPending (member: Member): boolean {
  return member.isLearner || !isStarted(member)
}

export interface MemberList {
  /** In decimal. */
  readonly clusterId: string
  readonly members: readonly Member[]
}

/**
 * The failures that the protocol distinguishes. src/etcd/client/errors.ts derives them from gRPC codes and messages.
 * `never-sent` guarantees that the request did not leave this process. `ambiguous` means that etcd may have applied it.
 * `timed-out` means that etcd itself gave up waiting, which it does with or without quorum.
 * `endpoints-disagree` means that the endpoints are in different clusters, one of which may have applied the request.
 * `other-cluster` means that the endpoint is not in the cluster to which the connection is bound.
 */
export type FailureKind =
  | 'never-sent' | 'ambiguous' | 'canceled'
  | 'no-quorum' | 'timed-out' | 'learner-endpoint' | 'endpoints-disagree' | 'other-cluster'
  | 'unhealthy' | 'not-enough-started' | 'peer-url-exists' | 'member-id-exists' | 'too-many-learners'
  | 'not-in-sync' | 'not-learner' | 'member-not-found'
  | 'lease-not-found' | 'no-space' | 'corrupt' | 'overloaded' | 'auth' | 'invalid' | 'compacted'

export interface EtcdFailure {
  readonly kind: FailureKind
  /** The error message from etcd or gRPC. */
  readonly message: string
}

/** Failures are values, so that callers must handle them. */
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

const UNKNOWN_OUTCOMES: readonly FailureKind[] =
  ['ambiguous', 'canceled', 'no-quorum', 'timed-out', 'endpoints-disagree']

/** Reports whether a failed write may have been applied anyway, or may still be applied later. */
export function isOutcomeUnknown ({ kind }: EtcdFailure): boolean {
  return UNKNOWN_OUTCOMES.includes(kind)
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
  /** `newest` limits the result to that many keys, and orders them by create revision, newest first. */
  | { readonly op: 'range', readonly prefix: string, readonly minModRevision?: bigint, readonly newest?: number }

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
