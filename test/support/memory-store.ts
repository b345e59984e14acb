/**
 * The admission core's key-value store in memory, for unit tests: with revisions, comparisons, leases and watches like
 * etcd's. Leases expire only when the test says so.
 */
import { fail, ok } from '../../src/admission/ports.ts'
import type { WatchEvent, Compare, EtcdFailure, KeyValue, Op, EtcdResult, Store, Txn, TxnReply } from '../../src/admission/ports.ts'

export interface MemoryStore extends Store {
  /** Ends a lease as etcd does when it expires: its keys are deleted. */
  expire: (leaseId: string) => void
  /**
   * Called before each call: a failure it returns is the answer. With `done` the call has its effect all the same,
   * as when only the reply was lost.
   */
  injectFaults: (hook: Disturb | undefined) => void
  /** The names of all calls so far. */
  readonly calls: readonly Call[]
  readonly keys: () => readonly KeyValue[]
  /** Tells the listeners, as the watch does. */
  emit: (change: WatchEvent) => void
}

export type Call = 'txn' | 'leaseGrant' | 'leaseKeepAlive' | 'leaseRevoke' | 'readLocal'

type Disturb = (call: Call, txn?: Txn) => { readonly failure: EtcdFailure, readonly applied?: boolean } | undefined

export function createMemoryStore (): MemoryStore {
  const pairs = new Map<string, KeyValue>()
  const leases = new Set<string>()
  const listeners = new Set<(change: WatchEvent) => void>()
  const calls: Call[] = []
  let revision = 1n
  let nextLease = 100n
  let hook: Disturb | undefined

  const tell = (change: WatchEvent): void => { for (const listener of [...listeners]) listener(change) }

  async function run <T> (call: Call, work: () => EtcdResult<T>, txn?: Txn): Promise<EtcdResult<T>> {
    calls.push(call)
    const disturbance = hook?.(call, txn)
    await Promise.resolve()
    if (disturbance !== undefined && disturbance.applied !== true) return { ok: false, failure: disturbance.failure }
    const result = work()
    return disturbance === undefined ? result : { ok: false, failure: disturbance.failure }
  }

  function holds (compare: Compare): boolean {
    const pair = pairs.get(compare.key)
    if ('createRevision' in compare) return (pair?.createRevision ?? 0n) === compare.createRevision
    return (pair?.modRevision ?? 0n) === compare.modRevision
  }

  function read (op: Op): readonly KeyValue[] {
    if (op.op === 'get') return [...pairs.values()].filter(pair => pair.key === op.key)
    if (op.op !== 'range') return []
    const { prefix, minModRevision = 0n } = op
    return [...pairs.values()]
      .filter(({ key, modRevision }) => key.startsWith(prefix) && modRevision >= minModRevision)
      .sort((a, b) => a.key < b.key ? -1 : 1)
  }

  function apply (txn: Txn): EtcdResult<TxnReply> {
    const succeeded = txn.compare.every(holds)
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
    if (writes.length > 0) tell({ kind: 'keys', keys: writes.map(op => op.key) })
    return ok({ revision, succeeded, reads })
  }

  function end (leaseId: string): void {
    leases.delete(leaseId)
    const gone = [...pairs.values()].filter(pair => pair.leaseId === leaseId).map(pair => pair.key)
    for (const key of gone) pairs.delete(key)
    if (gone.length === 0) return
    revision++
    tell({ kind: 'keys', keys: gone })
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
    leaseRevoke: leaseId => run('leaseRevoke', () => { end(leaseId); return ok(undefined) }),
    onChange (listener) {
      listeners.add(listener)
      // As etcd's watch does once it is established.
      queueMicrotask(() => { if (listeners.has(listener)) listener({ kind: 'resync' }) })
      return () => { listeners.delete(listener) }
    },
    expire: end,
    injectFaults (next) { hook = next },
    calls,
    keys: () => [...pairs.values()],
    emit: tell
  }
}
