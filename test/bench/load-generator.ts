/**
 * Simulates polling joiners. This is a process of its own, so that reading the server's log does not delay it.
 *
 * Takes `LoadOptions` as JSON in its first argument. Sends its parent "measuring" after the warm-up, then the samples.
 * The load is open-loop: a slow response never postpones a request, which avoids coordinated omission.
 */
import https from 'node:https'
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
async function poll (joiner: number): Promise<Sample> {
  const sentAtMs = performance.now()
  const headers = { authorization: `Bearer ${token}`, prefer: 'wait=0' }
  const status = await new Promise<number | undefined>(resolve => {
    https.request({ agent, host: '127.0.0.1', port, method: 'POST', path: '/v1beta1/etcd/members', headers })
      .on('response', response => response.resume().on('close', () => resolve(response.statusCode)))
      .on('error', () => resolve(undefined))
      .end(JSON.stringify({ node: `joiner-${joiner}`, peerAddress: `http://127.0.1.1:${10_000 + joiner}` }))
  })
  return { latencyMs: performance.now() - sentAtMs, status }
}

/** Sends requests from random joiners at exponentially distributed intervals. */
async function generateLoad (forMs: number): Promise<Sample[]> {
  const responses: Array<Promise<Sample>> = []
  const meanGapMs = intervalMs / joiners
  const endMs = performance.now() + forMs
  for (let dueMs = performance.now(); dueMs < endMs; dueMs -= Math.log(1 - Math.random()) * meanGapMs) {
    if (dueMs > performance.now()) await sleep(dueMs - performance.now())
    responses.push(poll(Math.floor(Math.random() * joiners)))
  }
  return Promise.all(responses)
}

await generateLoad(warmUpMs)
process.send?.('measuring')
const samples = await generateLoad(durationMs)
process.send?.(samples, () => process.exit())
