/**
 * An in-memory `Store` with etcd's semantics for revisions, transactions, leases and watches. Leases have no TTL and
 * expire only through `expire`.
 */
import { fail, ok } from '../../src/lib/etcd.ts'
import type {
  Compare, EtcdFailure, EtcdResult, KeyValue, Op, Store, Txn, TxnReply, WatchEvent
} from '../../src/lib/etcd.ts'

export interface MemoryStore extends Store {
  /** Expires a lease and deletes its keys. */
  expire: (leaseId: string) => void
  /** Installs a hook that runs before every call, or removes the hook if `hook` is undefined. */
  injectFaults: (hook: FaultHook | undefined) => void
  /** The names of all calls so far. */
  readonly calls: readonly Call[]
  readonly keys: () => readonly KeyValue[]
  /** Delivers a watch event to all listeners. */
  emit: (event: WatchEvent) => void
}

export type Call = 'txn' | 'leaseGrant' | 'leaseKeepAlive' | 'leaseRevoke' | 'readLocal'

/** Returns a failure to inject, if any. With `applied`, the call still takes effect and only its response is lost. */
type FaultHook = (call: Call, txn?: Txn) => { readonly failure: EtcdFailure, readonly applied?: boolean } | undefined

/** Creates an empty store. */
export function createMemoryStore (): MemoryStore {
  const pairs = new Map<string, KeyValue>()
  const leases = new Set<string>()
  const listeners = new Set<(event: WatchEvent) => void>()
  const calls: Call[] = []
  let revision = 1n
  let nextLease = 100n
  let hook: FaultHook | undefined

  const emit = (event: WatchEvent): void => { for (const listener of [...listeners]) listener(event) }

  async function run <T> (call: Call, operation: () => EtcdResult<T>, txn?: Txn): Promise<EtcdResult<T>> {
    calls.push(call)
    const fault = hook?.(call, txn)
    await Promise.resolve()
    if (fault !== undefined && fault.applied !== true) return { ok: false, failure: fault.failure }
    const result = operation()
    return fault === undefined ? result : { ok: false, failure: fault.failure }
  }

  function isSatisfied (compare: Compare): boolean {
    const pair = pairs.get(compare.key)
    if ('createRevision' in compare) return (pair?.createRevision ?? 0n) === compare.createRevision
    return (pair?.modRevision ?? 0n) === compare.modRevision
  }

  function read (op: Op): readonly KeyValue[] {
    if (op.op === 'get') return [...pairs.values()].filter(pair => pair.key === op.key)
    if (op.op !== 'range') return []
    const { prefix, minModRevision = 0n, newest } = op
    const found = [...pairs.values()]
      .filter(({ key, modRevision }) => key.startsWith(prefix) && modRevision >= minModRevision)
      .sort((a, b) => a.key < b.key ? -1 : 1)
    if (newest === undefined) return found
    return found.sort((a, b) => Number(b.createRevision - a.createRevision)).slice(0, newest)
  }

  function apply (txn: Txn): EtcdResult<TxnReply> {
    const succeeded = txn.compare.every(isSatisfied)
    const ops = succeeded ? txn.success : txn.failure ?? []
    if (ops.some(op => op.op === 'put' && op.leaseId !== undefined && op.leaseId !== '0' && !leases.has(op.leaseId))) {
      return fail('lease-not-found', 'etcdserver: requested lease not found')
    }
    const writes = ops.filter(op => op.op === 'put' || op.op === 'delete')
    if (writes.length > 0) revision++
    const reads: Array<readonly KeyValue[]> = []
    for (const op of ops) {
      reads.push(read(op))
      if (op.op === 'put') {
        const { key, value, leaseId = '0' } = op
        const createRevision = pairs.get(key)?.createRevision ?? revision
        const version = (pairs.get(key)?.version ?? 0) + 1
        pairs.set(key, { key, value, createRevision, modRevision: revision, version, leaseId })
      }
      if (op.op === 'delete') pairs.delete(op.key)
    }
    if (writes.length > 0) emit({ kind: 'keys', keys: writes.map(op => op.key) })
    return ok({ revision, succeeded, reads })
  }

  function deleteLease (leaseId: string): void {
    leases.delete(leaseId)
    const deletedKeys = [...pairs.values()].filter(pair => pair.leaseId === leaseId).map(pair => pair.key)
    for (const key of deletedKeys) pairs.delete(key)
    if (deletedKeys.length === 0) return
    revision++
    emit({ kind: 'keys', keys: deletedKeys })
  }

  return {
    txn: txn => run('txn', () => apply(txn), txn),
    readLocal: reads => run('readLocal', () => apply({ compare: [], success: reads })),
    leaseGrant: () => run('leaseGrant', () => {
      const id = (nextLease++).toString()
      leases.add(id)
      return ok(id)
    }),
    leaseKeepAlive: leaseId => run('leaseKeepAlive', () => leases.has(leaseId)
      ? ok(undefined)
      : fail('lease-not-found', 'the lease has expired or was revoked')),
    leaseRevoke: leaseId => run('leaseRevoke', () => { deleteLease(leaseId); return ok(undefined) }),
    onChange (listener) {
      listeners.add(listener)
      // The real store also emits `resync` once its watch is established.
      queueMicrotask(() => { if (listeners.has(listener)) listener({ kind: 'resync' }) })
      return () => { listeners.delete(listener) }
    },
    expire: deleteLease,
    injectFaults (next) { hook = next },
    calls,
    keys: () => [...pairs.values()],
    emit
  }
}
