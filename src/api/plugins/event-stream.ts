import { setMaxListeners } from 'node:events'
import { Readable } from 'node:stream'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { systemClock } from '../../lib/clock.ts'
import { createMemo } from '../../lib/memo.ts'
import { getBearerToken, requireToken } from './auth.ts'
import { Problem } from './problems.ts'

const POLL_INTERVAL_MS = 500
/** Bounds how long a stream stays open after its token is revoked. */
const TOKEN_CHECK_INTERVAL_MS = 2_000
/** Per token. High enough for a team to share one link to the status page. */
const MAX_STREAMS = 100
const RETRY_AFTER_SECONDS = 10

/**
 * Returns the current data, keyed by event name. One entry must change every time, as a heartbeat: proxies close idle
 * connections, and a client cannot tell a quiet server from a hung one.
 */
type SnapshotReader = () => Readonly<Record<string, unknown>>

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
  // The snapshot is read and serialized at most once per poll interval, regardless of the number of streams.
  const memo = createMemo<Array<[event: string, data: string]>>(POLL_INTERVAL_MS)
  app.addHook('preClose', async () => { closing.abort() })

  async function * generateEvents (bearer: string): AsyncGenerator<string> {
    const sent = new Map<string, string>()
    const isTokenAccepted = watchToken(app, bearer)
    while (!closing.signal.aborted && isTokenAccepted()) {
      let chunk = ''
      const events = memo(() => Object.entries(readSnapshot()).map(([event, value]) => [event, JSON.stringify(value)]))
      for (const [event, data] of events) {
        if (sent.get(event) === data) continue
        sent.set(event, data)
        chunk += `event: ${event}\ndata: ${data}\n\n`
      }
      if (chunk !== '') yield chunk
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

/**
 * Returns a function that reports whether a token is still accepted. It checks in the background, because a lookup
 * takes seconds during an outage, and must not delay the heartbeat.
 */
function watchToken ({ joinServices: { tokens }, log }: FastifyInstance, bearer: string): () => boolean {
  let isAccepted = true
  let nextCheckAtMs = performance.now() + TOKEN_CHECK_INTERVAL_MS

  async function check (): Promise<void> {
    nextCheckAtMs = Infinity
    isAccepted = (await tokens.authenticate(bearer)).kind !== 'unknown'
    nextCheckAtMs = performance.now() + TOKEN_CHECK_INTERVAL_MS
  }

  return () => {
    if (isAccepted && performance.now() >= nextCheckAtMs) {
      check().catch((error: unknown) => {
        isAccepted = false
        log.error({ err: error }, 'cannot check the token of an event stream')
      })
    }
    return isAccepted
  }
}
