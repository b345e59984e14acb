/** Cached, time-limited host name resolution through the system resolver (getaddrinfo). */
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { hasErrorCode } from './errors.ts'
import { isLocalAddress } from './net.ts'
import { waitAtMost } from './poll.ts'

/** Bounds how long an unresponsive name server can delay a request. */
const TIMEOUT_MS = 1_000
/** Joiners poll every few seconds with the same host name. */
const CACHE_TTL_MS = 30_000
const MAX_CACHE_ENTRIES = 1_000

interface CacheEntry {
  /** The result of the last completed lookup. */
  addresses: readonly string[]
  lookup: Promise<void>
  /** When the entry expires; Infinity while a lookup is in flight. */
  staleAtMs: number
  requestedAtMs: number
}

const cache = new Map<string, CacheEntry>()

/**
 * Resolves a host name to its IP addresses. Waits at most one second, and never rejects.
 * @returns an empty list if the name does not exist, or if its first lookup is still in flight
 */
export async function resolveHost (host: string): Promise<readonly string[]> {
  return resolveRecently(host, CACHE_TTL_MS)
}

/** Like {@link resolveHost}, but repeats a lookup whose result is older than `maxAgeMs`. */
export async function resolveRecently (host: string, maxAgeMs: number): Promise<readonly string[]> {
  if (isIP(host) !== 0) return [host]
  const entry = cache.get(host) ?? { addresses: [], lookup: Promise.resolve(), staleAtMs: 0, requestedAtMs: 0 }
  entry.requestedAtMs = performance.now()
  if (entry.requestedAtMs >= entry.staleAtMs - (CACHE_TTL_MS - maxAgeMs)) {
    if (cache.size >= MAX_CACHE_ENTRIES) cache.clear()
    cache.set(host, entry)
    entry.staleAtMs = Infinity
    entry.lookup = refresh(host, entry)
  }
  // A lookup that outlasts the timeout still fills the cache for the next caller.
  if (entry.staleAtMs === Infinity) await waitAtMost(TIMEOUT_MS, entry.lookup)
  return entry.addresses
}

/** Reports whether a host resolves, but to no address of this machine. Waits like {@link resolveHost}. */
export async function resolvesElsewhere (host: string): Promise<boolean> {
  const addresses = await resolveHost(host)
  return addresses.length > 0 && !addresses.some(isLocalAddress)
}

/**
 * Node runs at most two lookups at a time, and cannot cancel them. Lookups for joiners are therefore serialized, so
 * that slow ones cannot prevent the server from resolving its etcd endpoints.
 */
let lookupQueue: Promise<unknown> = Promise.resolve()

async function refresh (host: string, entry: CacheEntry): Promise<void> {
  const pending = lookupQueue.then(async () => {
    // Skip names that have not been requested recently, so that they do not delay the rest of the queue.
    return performance.now() - entry.requestedAtMs < CACHE_TTL_MS ? lookup(host, { all: true }) : undefined
  })
  // The error is handled below; the queue only needs to advance.
  lookupQueue = pending.catch(() => undefined)
  try {
    const records = await pending
    if (records === undefined) {
      entry.staleAtMs = 0
      return
    }
    entry.addresses = records.map(({ address }) => address)
  } catch (error) {
    // Keep serving the stale addresses while the name server is unavailable.
    if (!hasErrorCode(error, 'EAI_AGAIN')) entry.addresses = []
  }
  entry.staleAtMs = performance.now() + CACHE_TTL_MS
}
