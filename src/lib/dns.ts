/** The addresses of host names, as this host knows them: by /etc/hosts, DNS, or whatever else it asks. */
import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'

/** A name server that keeps silent must keep nobody waiting. */
const TIMEOUT_MS = 1_000
/** Joiners ask every few seconds, each time by the same name. */
const KNOWN_FOR_MS = 30_000
const MOST_KNOWN = 1_000

interface Known {
  /** From the last lookup that got an answer. */
  addresses: readonly string[]
  lookup: Promise<void>
  /** When to look again; Infinity while that goes on. */
  staleAtMs: number
  askedAtMs: number
}

const known = new Map<string, Known>()

/** @returns none for a name that leads nowhere, or that nobody has answered for yet; never rejects */
export async function resolveHost (host: string): Promise<readonly string[]> {
  if (isIP(host) !== 0) return [host]
  const entry = known.get(host) ?? { addresses: [], lookup: Promise.resolve(), staleAtMs: 0, askedAtMs: 0 }
  entry.askedAtMs = performance.now()
  if (entry.askedAtMs >= entry.staleAtMs) {
    if (known.size >= MOST_KNOWN) known.clear()
    known.set(host, entry)
    entry.staleAtMs = Infinity
    entry.lookup = lookUp(host, entry)
  }
  // A late answer is there for the next one who asks.
  if (entry.staleAtMs === Infinity) await Promise.race([entry.lookup, pause(TIMEOUT_MS, undefined, { ref: false })])
  return entry.addresses
}

/**
 * Node looks up two names at a time, for the whole process, and cannot stop. So joiners' names take turns: those that
 * nobody answers for must not keep the server from finding its etcd.
 */
let turn: Promise<unknown> = Promise.resolve()

async function lookUp (host: string, entry: Known): Promise<void> {
  const found = turn.then(async () => {
    // Whoever gave up waiting must not keep the others waiting.
    return performance.now() - entry.askedAtMs < KNOWN_FOR_MS ? lookup(host, { all: true }) : undefined
  })
  turn = found.catch(() => undefined)
  try {
    const list = await found
    if (list === undefined) {
      entry.staleAtMs = 0
      return
    }
    entry.addresses = list.map(({ address }) => address)
  } catch (error) {
    // Where no name server answers, what was known before is the best guess.
    if ((error as NodeJS.ErrnoException).code !== 'EAI_AGAIN') entry.addresses = []
  }
  entry.staleAtMs = performance.now() + KNOWN_FOR_MS
}
