/** A model of the etcd key-value features that Lockkeeper uses: transactions, leases and change notifications. */
import type { ICompare, IKeyValue, IRangeRequest, IRequestOp, ITxnRequest, ITxnResponse } from 'etcd3'

interface Lease {
  readonly ttlMs: number
  expiresAtMs: number
  /** The Raft index at which the lease was granted. */
  readonly index: number
}

/** The committed keys and leases, shared by all members of a simulated cluster. */
export class KvStore {
  readonly pairs = new Map<string, IKeyValue>()
  readonly leases = new Map<string, Lease>()
  revision = 1
  #lastLeaseId = 7_000
  readonly #onChange: (keys: readonly Buffer[]) => void

  /** @param onChange called with the keys that were put or deleted */
  constructor (onChange: (keys: readonly Buffer[]) => void) { this.#onChange = onChange }

  /** Applies a transaction. Returns undefined if a put refers to an unknown lease. */
  txn ({ compare = [], success = [], failure = [] }: ITxnRequest): Omit<ITxnResponse, 'header'> | undefined {
    const succeeded = this.satisfies(compare)
    const ops: Array<Partial<IRequestOp>> = succeeded ? success : failure
    const leases = ops.flatMap(({ request_put: put }) => put?.lease ?? [])
    if (leases.some(lease => lease !== '0' && !this.leases.has(String(lease)))) return undefined
    const revision = this.revision + 1
    const changed: Buffer[] = []
    const responses = ops.map(({ request_range: range, request_put: put, request_delete_range: deletion }) => {
      if (range !== undefined) return { response_range: { kvs: this.#range(range) } }
      if (put !== undefined) {
        const key = put.key as Buffer
        const previous = this.pairs.get(key.toString())
        this.pairs.set(key.toString(), {
          key,
          value: put.value as Buffer,
          create_revision: previous?.create_revision ?? String(revision),
          mod_revision: String(revision),
          version: String(Number(previous?.version ?? 0) + 1),
          lease: String(put.lease)
        })
        changed.push(key)
      }
      const deleted = deletion?.key
      if (deleted !== undefined && this.pairs.delete(deleted.toString())) changed.push(deleted)
      return {}
    })
    this.#publishChanges(changed)
    return { succeeded, responses: responses as ITxnResponse['responses'] }
  }

  /** Reports whether a transaction with these conditions would succeed now. */
  satisfies (compare: readonly ICompare[]): boolean {
    return compare.every(condition => this.#evaluateCompare(condition))
  }

  /** Creates a lease and returns its ID. */
  grant (ttlMs: number, nowMs: number, index: number): string {
    const id = String(++this.#lastLeaseId)
    this.leases.set(id, { ttlMs, expiresAtMs: nowMs + ttlMs, index })
    return id
  }

  /** Revokes a lease and deletes its keys. */
  revoke (id: string): void {
    if (!this.leases.delete(id)) return
    const keys = [...this.pairs.values()].filter(({ lease }) => lease === id).map(({ key }) => key)
    for (const key of keys) this.pairs.delete(key.toString())
    this.#publishChanges(keys)
  }

  #publishChanges (keys: readonly Buffer[]): void {
    if (keys.length === 0) return
    this.revision++
    this.#onChange(keys)
  }

  #evaluateCompare ({ key, target, create_revision: created, mod_revision: modified }: ICompare): boolean {
    const pair = this.pairs.get((key as Buffer).toString())
    return target === 'Create'
      ? (pair?.create_revision ?? '0') === created
      : (pair?.mod_revision ?? '0') === modified
  }

  #range ({ key, range_end: end, min_mod_revision: minRevision = 0 }: IRangeRequest): readonly IKeyValue[] {
    const startKey = (key as Buffer).toString()
    if (end === undefined) return [this.pairs.get(startKey)].filter(pair => pair !== undefined)
    const endKey = end.toString()
    const matches = [...this.pairs].filter(([candidate, pair]) => {
      return candidate >= startKey && candidate < endKey && Number(pair.mod_revision) >= Number(minRevision)
    })
    return matches.sort(([a], [b]) => a < b ? -1 : 1).map(([, pair]) => pair)
  }
}
