/**
 * A round-robin TCP load balancer for port 9443 that mirrors deploy/haproxy.cfg: it prefers backends that pass the
 * readiness check and falls back to the rest.
 *
 * Usage: balancer.ts ADDRESS...
 */
import https from 'node:https'
import { connect, createServer } from 'node:net'
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'

const PORT = 9443
const CHECK_INTERVAL_MS = 1_000
const CONNECT_TIMEOUT_MS = 1_000
/** Must exceed the longest time that a server holds a join request open. */
const IDLE_TIMEOUT_MS = 75_000

let backends = process.argv.slice(2)
const readyBackends = new Set<string>()

async function isReady (host: string): Promise<boolean> {
  return new Promise(resolve => {
    const signal = AbortSignal.timeout(CHECK_INTERVAL_MS)
    https.get({ host, port: PORT, path: '/readyz', rejectUnauthorized: false, agent: false, signal }, response => {
      response.resume()
      resolve(response.statusCode === 200)
    }).on('error', () => { resolve(false) })
  })
}

/** Connects to a backend. Returns undefined if the connection fails or times out. */
async function tryConnect (host: string): Promise<Socket | undefined> {
  return new Promise(resolve => {
    const server = connect({ host, port: PORT, allowHalfOpen: true }, () => { resolve(server) })
    server.on('error', () => { resolve(undefined) })
    setTimeout(() => {
      if (server.connecting) server.destroy(new Error('connection timed out'))
    }, CONNECT_TIMEOUT_MS)
  })
}

async function forward (client: Socket): Promise<void> {
  // Connection resets are expected during fault injection and must not crash the balancer.
  client.on('error', () => undefined)
  backends = [...backends.slice(1), ...backends.slice(0, 1)]
  for (const host of [...backends].sort((a, b) => Number(readyBackends.has(b)) - Number(readyBackends.has(a)))) {
    const server = await tryConnect(host)
    if (server === undefined) continue
    for (const [from, to] of [[client, server], [server, client]] as const) {
      from.pipe(to)
      from.setTimeout(IDLE_TIMEOUT_MS, () => { from.destroy() })
      from.on('close', () => { to.destroySoon() })
    }
    return
  }
  client.destroy()
}

createServer({ allowHalfOpen: true }, client => { void forward(client) }).listen(PORT)
await Promise.all(backends.map(async host => {
  for (;;) {
    if (await isReady(host)) readyBackends.add(host)
    else readyBackends.delete(host)
    await sleep(CHECK_INTERVAL_MS)
  }
}))
