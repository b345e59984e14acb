/**
 * Finds free ports for processes that must know theirs before they start, as etcd must for its peer URL.
 * Until they listen, nobody else may take the port:
 * - No outgoing connection, so ports come from below the range that the kernel uses for those.
 * - No other process that asks here, so each draws from blocks of its own. It owns a block while it listens on the
 *   first port of it.
 */
import { randomInt } from 'node:crypto'
import { createServer } from 'node:net'
import type { Server } from 'node:net'

const FIRST_PORT = 12_000
const END_PORT = 32_000
const BLOCK_SIZE = 40
const BLOCKS = (END_PORT - FIRST_PORT) / BLOCK_SIZE

/**
 * A process gives back its oldest blocks, lest it end up with all of them after hours.
 * Ports that are still in use there are safe: whoever takes the block next skips them.
 */
const KEPT_BLOCKS = 12

/** Ports of the newest block that are not given out yet. */
let unused: number[] = []
/** Listen on the first port of each block. */
const guards: Server[] = []
let claiming: Promise<void> | undefined

/** @returns a port on which nobody listens, and which nobody else gets who asks here, in this process or another */
export async function findFreePort (): Promise<number> {
  for (;;) {
    const port = unused.pop()
    if (port === undefined) {
      claiming ??= claimBlock().finally(() => { claiming = undefined })
      await claiming
      continue
    }
    const server = await listen(port)
    if (server === undefined) continue
    await new Promise(resolve => { server.close(resolve) })
    return port
  }
}

/** The ports that {@link preferPort} has reserved for this process, each with its lock. */
const wantedHere = new Map<number, Server>()

/**
 * @returns the wanted port if nobody listens on it and no other process has reserved it here, else a free one. Without
 * the reservation, several members that start at once would all find 2379 free.
 */
export async function preferPort (wanted: number): Promise<number> {
  if (!wantedHere.has(wanted)) {
    // An abstract Unix socket (unix(7)): the kernel releases it however the process ends.
    const lock = await listen(`\0lockkeeper/port/${wanted}`)
    if (lock === undefined) return findFreePort()
    wantedHere.set(wanted, lock.unref())
  }
  const server = await listen(wanted)
  if (server === undefined) return findFreePort()
  await new Promise(resolve => { server.close(resolve) })
  return wanted
}

async function claimBlock (): Promise<void> {
  for (let attempt = 0; attempt < 20 * BLOCKS; attempt++) {
    const first = FIRST_PORT + BLOCK_SIZE * randomInt(BLOCKS)
    const guard = await listen(first)
    if (guard === undefined) continue
    // The guard must not keep the process alive.
    guard.unref()
    guards.push(guard)
    if (guards.length > KEPT_BLOCKS) guards.shift()?.close()
    unused = Array.from({ length: BLOCK_SIZE - 1 }, (_, index) => first + 1 + index)
    return
  }
  throw new Error('found no free ports on 127.0.0.1')
}

/** @returns undefined when somebody listens there already */
function listen (where: number | string): Promise<Server | undefined> {
  return new Promise(resolve => {
    const server = createServer()
    server.once('error', () => { resolve(undefined) })
    server.listen(typeof where === 'number' ? { port: where } : { path: where }, () => { resolve(server) })
  })
}
