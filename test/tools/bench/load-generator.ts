/**
 * Simulates polling joiners. This is a process of its own, so that reading the server's log does not delay it.
 *
 * Takes `LoadOptions` as JSON in its first argument. Sends its parent "measuring" after the warm-up, then a
 * `LoadResult`.
 *
 * The load is open-loop: a slow response never postpones a request, which avoids coordinated omission.
 */
import { once } from 'node:events'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import https from 'node:https'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { createSecureContext } from 'node:tls'

export interface LoadOptions {
  readonly port: number
  readonly token: string
  readonly joiners: number
  /** The mean time between one joiner's requests. */
  readonly intervalMs: number
  /** False opens a TLS connection for every request, as k0s does. */
  readonly keepAlive: boolean
  readonly warmUpMs: number
  readonly durationMs: number
}

export interface Sample {
  /** Includes any wait for a connection. */
  readonly latencyMs: number
  /** Undefined if the connection failed. */
  readonly status: number | undefined
}

export interface RecordedResponse {
  readonly status: number
  /** Without those that Node adds to every response. */
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

export interface LoadResult {
  readonly samples: readonly Sample[]
  /** The response to one more request, after the measurement. */
  readonly response: RecordedResponse
}

const AUTOMATIC_HEADERS = ['connection', 'keep-alive', 'date', 'content-length']
const MEMBERS_PATH = '/v1beta1/etcd/members'
const MAX_POOLED_CONNECTIONS = 16

const { port, token, joiners, intervalMs, keepAlive, warmUpMs, durationMs } =
  JSON.parse(process.argv[2] ?? '') as LoadOptions
const agent = new https.Agent({
  keepAlive,
  maxSockets: keepAlive ? MAX_POOLED_CONNECTIONS : Infinity,
  maxCachedSessions: 0,
  secureContext: createSecureContext(),
  rejectUnauthorized: false
})

/** Sends a join request that the server must not hold. */
async function send (joiner: number): Promise<IncomingMessage> {
  const headers = { authorization: `Bearer ${token}`, prefer: 'wait=0' }
  const request = https.request({ agent, host: '127.0.0.1', port, method: 'POST', path: MEMBERS_PATH, headers })
  // An error after the headers also ends the response.
  request.on('error', () => undefined)
  request.end(JSON.stringify({ node: `joiner-${joiner}`, peerAddress: `http://127.0.1.1:${10_000 + joiner}` }))
  const [response] = await once(request, 'response') as [IncomingMessage]
  return response
}

async function poll (joiner: number): Promise<Sample> {
  const sentAtMs = performance.now()
  const status = await send(joiner).then(async response => {
    await once(response.resume(), 'close')
    return response.statusCode
  }).catch(() => undefined)
  return { latencyMs: performance.now() - sentAtMs, status }
}

async function recordResponse (): Promise<RecordedResponse> {
  const response = await send(pickJoiner())
  const headers = Object.entries(response.headers).filter(([name]) => !AUTOMATIC_HEADERS.includes(name))
  return { status: response.statusCode ?? 0, headers: Object.fromEntries(headers), body: await text(response) }
}

function pickJoiner (): number {
  return Math.floor(Math.random() * joiners)
}

/** Sends requests from random joiners at exponentially distributed intervals. */
async function generateLoad (forMs: number): Promise<Sample[]> {
  const responses: Array<Promise<Sample>> = []
  const meanGapMs = intervalMs / joiners
  const endMs = performance.now() + forMs
  for (let dueMs = performance.now(); dueMs < endMs; dueMs -= Math.log(1 - Math.random()) * meanGapMs) {
    if (dueMs > performance.now()) await sleep(dueMs - performance.now())
    responses.push(poll(pickJoiner()))
  }
  return Promise.all(responses)
}

await generateLoad(warmUpMs)
process.send?.('measuring')
const samples = await generateLoad(durationMs)
process.send?.({ samples, response: await recordResponse() } satisfies LoadResult, () => process.exit())
