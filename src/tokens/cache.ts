/**
 * All tokens in memory, kept true by a watch, so that a right token costs etcd no call. Any other may have been made
 * this very moment: requests with one share a reading, and readings keep their distance. A wrong secret waits for it
 * too, or the time of an answer would tell which IDs exist.
 */
import type { Decoder } from '../admission/state/codec.ts'
import { ok } from '../admission/ports.ts'
import type { EtcdFailure, EtcdResult, Store } from '../admission/ports.ts'
import type { Clock } from '../lib/clock.ts'
import { decodeToken, TOKENS_PREFIX } from './record.ts'
import type { StoredToken, TokenRecord } from './record.ts'
import { coalesceReads } from './coalesce.ts'

/** Readings start at least this far apart. */
const READ_EVERY_MS = 100
/** An etcd with a quorum answers within milliseconds; a joiner's whole attempt has 10 s (k0s). */
const READ_TIMEOUT_MS = 1_500
const LOCAL_TIMEOUT_MS = 1_000
/** After a reading without a quorum, for how long requests do not wait for a better one. */
const MAKESHIFT_GOOD_FOR_MS = 2_000
/**
 * For how long the last reading counts when etcd does not answer at all: viewers and Prometheus must see why. Never for
 * controllers, who are handed keys: their token may have been revoked meanwhile.
 */
const GOOD_FOR_MS = 10 * 60_000
/** From a reading without a quorum to the next, when nobody asks. */
const RETRY_MS = 1_000

/** current: read after the question. local: without a quorum, from one endpoint, which may be behind. */
export type Lookup =
  | { readonly kind: 'found', readonly token: StoredToken }
  | { readonly kind: 'absent', readonly source: 'current' | 'local' }
  | { readonly kind: 'failed', readonly failure: EtcdFailure }

export interface TokenCache {
  /** @param isRight whether the token shown is the one of this record; where it is not, the answer is `absent` */
  lookUp: (id: string, isRight: (record: TokenRecord) => boolean) => Promise<Lookup>
  /** Returns the cached tokens without contacting etcd. */
  snapshot: () => StoredToken[]
  close: () => void
}

type Reading = EtcdResult<'current' | 'local'>

export function createTokenCache (store: Store, clock: Clock, decode: Decoder): TokenCache {
  const closed = new AbortController()
  let tokens: ReadonlyMap<string, StoredToken> = new Map()
  let readAtMs = -Infinity
  let isWatching = false
  /** The watch is on, and all that it has told of is read. */
  let isUpToDate = false
  let changes = 0
  let makeshiftUntilMs = -Infinity
  /** Not even one endpoint has answered the last reading. */
  let isSilent = false

  const refresh = coalesceReads(read, READ_EVERY_MS, clock, closed.signal)

  const off = store.onChange(change => {
    if (change.kind === 'keys' && !change.keys.some(key => key.startsWith(TOKENS_PREFIX))) return
    isWatching = change.kind !== 'lost'
    isUpToDate = false
    changes++
    if (isWatching) void readUntilCurrent()
  })

  async function readUntilCurrent (): Promise<void> {
    const seen = changes
    while (!closed.signal.aborted && seen === changes && !isUpToDate) {
      const reading = await refresh()
      if (!reading.ok || reading.value === 'local') await clock.sleep(RETRY_MS, closed.signal)
    }
  }

  async function read (): Promise<Reading> {
    const seen = changes
    const range = { op: 'range', prefix: TOKENS_PREFIX } as const
    const current = await store.txn({ compare: [], success: [range] }, { timeoutMs: READ_TIMEOUT_MS })
    const answer = current.ok ? current : await store.readLocal([range], { timeoutMs: LOCAL_TIMEOUT_MS })
    isSilent = !answer.ok
    if (answer.ok) {
      tokens = new Map(decode(answer.value.reads[0] ?? [], decodeToken).map(token => [token.record.id, token]))
      readAtMs = clock.now()
    }
    if (current.ok) {
      if (seen === changes && isWatching) isUpToDate = true
      return ok('current')
    }
    makeshiftUntilMs = clock.now() + MAKESHIFT_GOOD_FOR_MS
    return answer.ok ? ok('local') : current
  }

  function find (id: string, isRight: (record: TokenRecord) => boolean): StoredToken | undefined {
    const token = tokens.get(id)
    if (token === undefined || !isRight(token.record)) return undefined
    const isTooOld = token.record.role === 'controller' || clock.now() - readAtMs > GOOD_FOR_MS
    return !isUpToDate && isSilent && isTooOld ? undefined : token
  }

  return {
    async lookUp (id, isRight) {
      const known = isUpToDate || clock.now() < makeshiftUntilMs ? find(id, isRight) : undefined
      if (known !== undefined) return { kind: 'found', token: known }
      const reading = await refresh()
      const token = find(id, isRight)
      if (token !== undefined) return { kind: 'found', token }
      return reading.ok ? { kind: 'absent', source: reading.value } : { kind: 'failed', failure: reading.failure }
    },
    snapshot: () => [...tokens.values()],
    close () { closed.abort(); off() }
  }
}
