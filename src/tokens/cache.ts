/**
 * An in-memory token cache, so that valid tokens cause one read every few seconds, however many requests they make.
 * A watch reports changes sooner.
 *
 * A cache miss triggers a coalesced, rate-limited read, because the token may have just been created. A wrong secret is
 * treated as a miss too; otherwise response times would reveal which token IDs exist.
 */
import type { Decoder } from '../admission/state/codec.ts'
import type { Clock } from '../lib/clock.ts'
import { coalesceReads } from '../lib/coalesce.ts'
import { ok } from '../lib/etcd.ts'
import type { EtcdFailure, EtcdResult, Store, TxnReply } from '../lib/etcd.ts'
import { CACHE_TRUST_MS, PROBE_TIMEOUT_MS } from '../lib/timeouts.ts'
import { decodeToken, TOKENS_PREFIX } from './record.ts'
import type { StoredToken, TokenRecord } from './record.ts'

const MIN_READ_INTERVAL_MS = 100
/** A healthy etcd responds within milliseconds, and k0s allows only 10 s for a whole join attempt. */
const REFRESH_TIMEOUT_MS = 1_500
/** After a linearizable read fails, cache hits are served for this long without waiting for another read. */
const DEGRADED_TTL_MS = 2_000
/**
 * How long cached tokens stay valid while etcd is unreachable, so that operators and Prometheus can diagnose the
 * outage. Controller tokens are excluded, because they grant access to keys and may have been revoked.
 */
const MAX_STALENESS_MS = 10 * 60_000
/** The delay between background reads during quorum loss. */
const RETRY_DELAY_MS = 1_000

/** A serializable read is the fallback during quorum loss. It uses one endpoint's state, which may be stale. */
type Consistency = 'linearizable' | 'serializable'

export type LookupResult =
  | { readonly kind: 'found', readonly token: StoredToken }
  | { readonly kind: 'absent', readonly consistency: Consistency }
  | { readonly kind: 'failed', readonly failure: EtcdFailure }

export interface TokenCache {
  /** Looks up a token by ID. A record that `matches` rejects is reported as absent. */
  lookUp: (id: string, matches: (record: TokenRecord) => boolean) => Promise<LookupResult>
  /** Returns the cached tokens without contacting etcd. */
  snapshot: () => StoredToken[]
  close: () => void
}

/** Reads all tokens. `response` is the linearizable read if that succeeded, and otherwise a serializable one. */
async function readTokens (store: Store): Promise<Record<'linearizable' | 'response', EtcdResult<TxnReply>>> {
  const range = { op: 'range', prefix: TOKENS_PREFIX } as const
  const linearizable = await store.txn({ compare: [], success: [range] }, { timeoutMs: REFRESH_TIMEOUT_MS })
  const response = linearizable.ok ? linearizable : await store.readLocal([range], { timeoutMs: PROBE_TIMEOUT_MS })
  return { linearizable, response }
}

/** Creates a token cache that follows changes in `store` until it is closed. */
export function createTokenCache (store: Store, clock: Clock, decode: Decoder): TokenCache {
  const closed = new AbortController()
  let tokens: ReadonlyMap<string, StoredToken> = new Map()
  let readAtMs = -Infinity
  let isWatching = false
  /** When the last linearizable read was sent, unless the watch has since reported a change or been lost. */
  let confirmedAtMs = -Infinity
  let generation = 0
  let degradedUntilMs = -Infinity
  let isEtcdUnreachable = false

  const isUpToDate = (): boolean => clock.now() - confirmedAtMs < CACHE_TRUST_MS
  const refresh = coalesceReads(read, MIN_READ_INTERVAL_MS, clock, closed.signal)

  const unsubscribe = store.onChange(change => {
    if (change.kind === 'keys' && !change.keys.some(key => key.startsWith(TOKENS_PREFIX))) return
    isWatching = change.kind !== 'lost'
    confirmedAtMs = -Infinity
    generation++
    if (isWatching) void resync()
  })

  async function resync (): Promise<void> {
    const startGeneration = generation
    while (!closed.signal.aborted && startGeneration === generation && !isUpToDate()) {
      const result = await refresh()
      if (!result.ok || result.value === 'serializable') await clock.sleep(RETRY_DELAY_MS, closed.signal)
    }
  }

  async function read (): Promise<EtcdResult<Consistency>> {
    const startGeneration = generation
    const sentAtMs = clock.now()
    const { linearizable, response } = await readTokens(store)
    isEtcdUnreachable = !response.ok
    if (response.ok) {
      tokens = new Map(decode(response.value.reads[0] ?? [], decodeToken).map(token => [token.record.id, token]))
      readAtMs = clock.now()
    }
    if (linearizable.ok) {
      if (startGeneration === generation && isWatching) confirmedAtMs = sentAtMs
      return ok('linearizable')
    }
    degradedUntilMs = clock.now() + DEGRADED_TTL_MS
    return response.ok ? ok('serializable') : linearizable
  }

  function find (id: string, matches: (record: TokenRecord) => boolean): StoredToken | undefined {
    const token = tokens.get(id)
    if (token === undefined || !matches(token.record)) return undefined
    const needsFreshRead = token.record.role === 'controller' || clock.now() - readAtMs > MAX_STALENESS_MS
    return !isUpToDate() && isEtcdUnreachable && needsFreshRead ? undefined : token
  }

  return {
    async lookUp (id, matches) {
      const cached = isUpToDate() || clock.now() < degradedUntilMs ? find(id, matches) : undefined
      if (cached !== undefined) return { kind: 'found', token: cached }
      const result = await refresh()
      const token = find(id, matches)
      if (token !== undefined) return { kind: 'found', token }
      return result.ok ? { kind: 'absent', consistency: result.value } : { kind: 'failed', failure: result.failure }
    },
    snapshot: () => [...tokens.values()],
    close () { closed.abort(); unsubscribe() }
  }
}
