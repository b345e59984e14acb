/**
 * An in-memory token cache, so that a valid token causes one read every few seconds, however many requests it makes.
 * A watch reports changes sooner. A read covers only the tokens in question, so its cost does not grow with the others.
 *
 * A cache miss triggers a coalesced, rate-limited read, because the token may have just been created. A wrong secret is
 * treated as a miss too; otherwise response times would reveal which token IDs exist.
 */
import type { Decoder } from '../../admission/state/codec.ts'
import type { Clock } from '../../lib/clock.ts'
import { coalesceReads } from '../../lib/coalesce.ts'
import { ok } from '../../lib/etcd.ts'
import type { EtcdFailure, EtcdResult, Store, TxnReply, WatchEvent } from '../../lib/etcd.ts'
import { CACHE_TRUST_MS, PROBE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { decodeToken, TOKENS_PREFIX } from './record.ts'
import type { StoredToken, TokenRecord } from './record.ts'
import { MAX_STALENESS_MS } from './store.ts'
import { isTokenId } from './token.ts'

const ALL_TOKENS = { op: 'range', prefix: TOKENS_PREFIX } as const
/** Half of the operations that etcd allows in a transaction by default. For more IDs, all tokens are read. */
const MAX_IDS_PER_READ = 64
/** After this time, a read covers all tokens, in case the watch has missed a change. */
const FULL_READ_INTERVAL_MS = 60_000
const MIN_READ_INTERVAL_MS = 100
/** A healthy etcd responds within milliseconds, and k0s allows only 10 s for a whole join attempt. */
const REFRESH_TIMEOUT_MS = 1_500
/** After a linearizable read fails, cache hits are served for this long without waiting for another read. */
const DEGRADED_TTL_MS = 2_000
/** The delay between background reads during quorum loss. */
const RETRY_DELAY_MS = 1_000

/** A serializable read is the fallback during quorum loss. It uses one endpoint's state, which may be stale. */
type Consistency = 'linearizable' | 'serializable'

type LookupResult =
  | { readonly kind: 'found', readonly token: StoredToken }
  | { readonly kind: 'absent', readonly consistency: Consistency }
  | { readonly kind: 'failed', readonly failure: EtcdFailure }

/** Follows the changes in a store until it is closed. */
export class TokenCache {
  readonly #store: Store
  readonly #clock: Clock
  readonly #decode: Decoder
  readonly #closed = new AbortController()
  readonly #refresh: () => Promise<EtcdResult<Consistency>>
  readonly #unsubscribe: () => void
  #tokens = new Map<string, StoredToken>()
  /** When the last linearizable read of each token was sent, unless a change has been reported since. */
  readonly #confirmedAtMs = new Map<string, number>()
  /** The IDs that callers are waiting for. */
  readonly #requested = new Set<string>()
  /** The IDs that have changed since their last read was sent. */
  readonly #changed = new Set<string>()
  /** Set if any token may have changed unnoticed. */
  #needsFullRead = true
  #fullReadAtMs = -Infinity
  #isWatching = false
  #isSyncing = false
  #degradedUntilMs = -Infinity
  #isEtcdUnreachable = false

  constructor (store: Store, clock: Clock, decode: Decoder) {
    this.#store = store
    this.#clock = clock
    this.#decode = decode
    this.#refresh = coalesceReads(async () => this.#read(), MIN_READ_INTERVAL_MS, clock, this.#closed.signal)
    this.#unsubscribe = store.onChange(event => { this.#onChange(event) })
  }

  /** Looks up a token by ID. A record that `matches` rejects is reported as absent. */
  async lookUp (id: string, matches: (record: TokenRecord) => boolean): Promise<LookupResult> {
    const mayUseCache = this.#isUpToDate(id) || this.#clock.now() < this.#degradedUntilMs
    const cached = mayUseCache ? this.#find(id, matches) : undefined
    if (cached !== undefined) return { kind: 'found', token: cached }
    this.#requested.add(id)
    const result = await this.#refresh()
    const token = this.#find(id, matches)
    if (token !== undefined) return { kind: 'found', token }
    return result.ok ? { kind: 'absent', consistency: result.value } : { kind: 'failed', failure: result.failure }
  }

  /** Returns a cached token without contacting etcd. */
  peek (id: string): StoredToken | undefined {
    return this.#tokens.get(id)
  }

  close (): void {
    this.#closed.abort()
    this.#unsubscribe()
  }

  #isUpToDate (id: string): boolean {
    return this.#clock.now() - (this.#confirmedAtMs.get(id) ?? -Infinity) < CACHE_TRUST_MS
  }

  #find (id: string, matches: (record: TokenRecord) => boolean): StoredToken | undefined {
    const token = this.#tokens.get(id)
    if (token === undefined || !matches(token.record)) return undefined
    const isTooOld = this.#clock.now() - this.#fullReadAtMs > MAX_STALENESS_MS
    const needsFreshRead = token.record.role === 'controller' || isTooOld
    return !this.#isUpToDate(id) && this.#isEtcdUnreachable && needsFreshRead ? undefined : token
  }

  #onChange (event: WatchEvent): void {
    if (event.kind === 'keys') {
      const ids = event.keys.filter(key => key.startsWith(TOKENS_PREFIX)).map(key => key.slice(TOKENS_PREFIX.length))
      if (ids.length === 0) return
      for (const id of ids.filter(isTokenId)) {
        this.#changed.add(id)
        this.#confirmedAtMs.delete(id)
      }
    } else {
      this.#needsFullRead = true
      this.#confirmedAtMs.clear()
    }
    this.#isWatching = event.kind !== 'lost'
    void this.#sync()
  }

  /** Reads what has changed, so that the cache is complete if etcd goes down. */
  async #sync (): Promise<void> {
    if (this.#isSyncing) return
    this.#isSyncing = true
    const { signal } = this.#closed
    while (!signal.aborted && this.#isWatching && (this.#needsFullRead || this.#changed.size > 0)) {
      const result = await this.#refresh()
      if (!result.ok || result.value === 'serializable') await this.#clock.sleep(RETRY_DELAY_MS, signal)
    }
    this.#isSyncing = false
  }

  async #read (): Promise<EtcdResult<Consistency>> {
    const sentAtMs = this.#clock.now()
    const ids = [...new Set([...this.#requested, ...this.#changed])]
    const isFull = this.#needsFullRead || ids.length > MAX_IDS_PER_READ ||
      sentAtMs - this.#fullReadAtMs > FULL_READ_INTERVAL_MS
    // What is added to these from now on is news to this read.
    this.#requested.clear()
    this.#changed.clear()
    this.#needsFullRead = false

    const success = isFull ? [ALL_TOKENS] : ids.map(id => ({ op: 'get', key: TOKENS_PREFIX + id }) as const)
    const linearizable = await this.#store.txn({ compare: [], success }, { timeoutMs: REFRESH_TIMEOUT_MS })
    if (!linearizable.ok) return await this.#readWithoutQuorum() ? ok('serializable') : linearizable
    this.#isEtcdUnreachable = false
    this.#confirm(this.#replace(isFull ? 'all' : ids, linearizable.value), sentAtMs)
    return ok('linearizable')
  }

  /** Returns false if that fails too. */
  async #readWithoutQuorum (): Promise<boolean> {
    this.#needsFullRead = true
    const local = await this.#store.readLocal([ALL_TOKENS], { timeoutMs: PROBE_TIMEOUT_MS })
    this.#isEtcdUnreachable = !local.ok
    if (local.ok) this.#replace('all', local.value)
    this.#degradedUntilMs = this.#clock.now() + DEGRADED_TTL_MS
    return local.ok
  }

  /** Replaces the tokens that a read has covered, and returns those that it has found. */
  #replace (ids: readonly string[] | 'all', { reads }: TxnReply): StoredToken[] {
    if (ids === 'all') {
      this.#tokens = new Map()
      this.#confirmedAtMs.clear()
      this.#fullReadAtMs = this.#clock.now()
    } else {
      for (const id of ids) {
        this.#tokens.delete(id)
        this.#confirmedAtMs.delete(id)
      }
    }
    const found = this.#decode(reads.flat(), decodeToken)
    for (const token of found) this.#tokens.set(token.record.id, token)
    return found
  }

  /** Trusts the result of a linearizable read, except for what the watch has reported, or missed, since it was sent. */
  #confirm (tokens: readonly StoredToken[], sentAtMs: number): void {
    if (!this.#isWatching || this.#needsFullRead) return
    for (const { record: { id } } of tokens) {
      if (!this.#changed.has(id)) this.#confirmedAtMs.set(id, sentAtMs)
    }
  }
}
