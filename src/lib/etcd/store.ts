/** The interface to etcd's keys, transactions, leases and watches. */
import type { CallOptions, EtcdResult } from './call.ts'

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
