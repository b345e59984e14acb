/** Streams of server-sent events that tell what has changed. */
import { setMaxListeners } from 'node:events'
import { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import type { TokenStore } from '../tokens/store.ts'
import { getBearerToken, requireToken } from './auth.ts'
import { Problem } from './problems.ts'

const LOOK_EVERY_MS = 500
/** Proxies cut idle connections: HAProxy's examples after 30 s. */
const KEEP_ALIVE_MS = 10_000
/** How soon a revoked token ends its streams. */
const CHECK_TOKEN_EVERY_MS = 5_000
/** For each token and route. A whole team may look at the page. */
const MAX_STREAMS = 100
const RETRY_AFTER_S = 10

/** The current data by the names of its events. */
type Look = () => Promise<Readonly<Record<string, unknown>>>

/**
 * @returns a function that answers a request with a stream. It sends each entry of what `look` returns as an event with
 * JSON data, and again when that has changed, until the server closes or the token is no longer valid.
 */
export function createEventStreamHandler (
  app: FastifyInstance,
  tokens: TokenStore,
  look: Look
): (request: FastifyRequest, reply: FastifyReply) => FastifyReply {
  const closing = new AbortController()
  setMaxListeners(0, closing.signal) // One for each stream.
  /** With the ID of the token that each was opened with. */
  const streams = new Map<Readable, string>()
  const read = sharedLook(look)
  app.addHook('preClose', async () => { closing.abort() })

  async function * events (bearer: string): AsyncGenerator<string> {
    const sent = new Map<string, string>()
    let sentAtMs = performance.now()
    let checkedAtMs = sentAtMs
    while (!closing.signal.aborted) {
      if (performance.now() - checkedAtMs >= CHECK_TOKEN_EVERY_MS) {
        checkedAtMs = performance.now()
        if ((await tokens.authenticate(bearer)).kind === 'unknown') return
      }
      let news = ''
      for (const [event, data] of await read()) {
        if (sent.get(event) === data) continue
        sent.set(event, data)
        news += `event: ${event}\ndata: ${data}\n\n`
      }
      if (news !== '' || performance.now() - sentAtMs >= KEEP_ALIVE_MS) {
        sentAtMs = performance.now()
        yield news === '' ? ': nothing new\n\n' : news
      }
      await sleep(LOOK_EVERY_MS, undefined, { signal: closing.signal }).catch(() => undefined)
    }
  }

  return (request, reply) => {
    const { id } = requireToken(request)
    if ([...streams.values()].filter(owner => owner === id).length >= MAX_STREAMS) {
      const detail = `${MAX_STREAMS} live streams are open with token ${id}: close some`
      throw new Problem('TooManyRequests', detail, { retryAfterSeconds: RETRY_AFTER_S })
    }
    const stream = Readable.from(events(getBearerToken(request) ?? ''))
    streams.set(stream, id)
    stream.once('close', () => streams.delete(stream))
    return reply.type('text/event-stream').send(stream)
  }
}

/** However many streams there are, the data is read and written as JSON only once. */
function sharedLook (look: Look): () => Promise<ReadonlyMap<string, string>> {
  let last: Promise<ReadonlyMap<string, string>> | undefined
  let untilMs = 0
  return async () => {
    if (last === undefined || performance.now() >= untilMs) {
      untilMs = performance.now() + LOOK_EVERY_MS
      last = look().then(data => new Map(Object.entries(data).map(([event, value]) => [event, JSON.stringify(value)])))
    }
    return last
  }
}
