import { setMaxListeners } from 'node:events'
import { Readable } from 'node:stream'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { systemClock } from '../lib/clock.ts'
import { getBearerToken, requireToken } from './auth.ts'
import { Problem } from './problems.ts'

const POLL_INTERVAL_MS = 500
/** Proxies close idle connections. HAProxy's example configurations do so after 30 s. */
const KEEP_ALIVE_MS = 10_000
/** Bounds how long a stream stays open after its token is revoked. */
const TOKEN_CHECK_INTERVAL_MS = 2_000
/** Per token. High enough for a team to share one link to the status page. */
const MAX_STREAMS = 100
const RETRY_AFTER_SECONDS = 10

/** Returns the current data, keyed by event name. */
type SnapshotReader = () => Promise<Readonly<Record<string, unknown>>>

/**
 * Returns a route handler that streams each entry of the snapshot as a JSON event, initially and on every change. The
 * stream ends when the server closes or the token becomes invalid.
 */
export function createEventStreamHandler (
  app: FastifyInstance, readSnapshot: SnapshotReader
): (request: FastifyRequest, reply: FastifyReply) => FastifyReply {
  const closing = new AbortController()
  setMaxListeners(0, closing.signal) // Every open stream adds a listener.
  /** Maps each open stream to the ID of the token that opened it. */
  const streams = new Map<Readable, string>()
  const readCached = cacheSnapshots(readSnapshot)
  app.addHook('preClose', async () => { closing.abort() })

  async function * generateEvents (bearer: string): AsyncGenerator<string> {
    const sent = new Map<string, string>()
    let sentAtMs = performance.now()
    let checkedAtMs = sentAtMs
    while (!closing.signal.aborted) {
      if (performance.now() - checkedAtMs >= TOKEN_CHECK_INTERVAL_MS) {
        checkedAtMs = performance.now()
        if ((await app.tokens.authenticate(bearer)).kind === 'unknown') return
      }
      let chunk = ''
      for (const [event, data] of await readCached()) {
        if (sent.get(event) === data) continue
        sent.set(event, data)
        chunk += `event: ${event}\ndata: ${data}\n\n`
      }
      if (chunk !== '' || performance.now() - sentAtMs >= KEEP_ALIVE_MS) {
        sentAtMs = performance.now()
        yield chunk === '' ? ': keep-alive\n\n' : chunk
      }
      await systemClock.sleep(POLL_INTERVAL_MS, closing.signal)
    }
  }

  return (request, reply) => {
    const { id } = requireToken(request)
    if ([...streams.values()].filter(owner => owner === id).length >= MAX_STREAMS) {
      const detail = `token ${id} has reached the limit of ${MAX_STREAMS} open event streams. Close unused streams`
      throw new Problem('TooManyRequests', detail, { retryAfterSeconds: RETRY_AFTER_SECONDS })
    }
    const stream = Readable.from(generateEvents(getBearerToken(request) ?? ''), { highWaterMark: 1 })
    streams.set(stream, id)
    stream.once('close', () => streams.delete(stream))
    return reply.type('text/event-stream').send(stream)
  }
}

/** Reads and serializes the snapshot at most once per poll interval, regardless of the number of streams. */
function cacheSnapshots (readSnapshot: SnapshotReader): () => Promise<ReadonlyMap<string, string>> {
  let cached: Promise<ReadonlyMap<string, string>> | undefined
  let expiresAtMs = 0
  return async () => {
    if (cached === undefined || performance.now() >= expiresAtMs) {
      expiresAtMs = performance.now() + POLL_INTERVAL_MS
      cached = readSnapshot()
        .then(data => new Map(Object.entries(data).map(([event, value]) => [event, JSON.stringify(value)])))
    }
    return cached
  }
}
