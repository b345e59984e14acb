/**
 * Allocates ports for processes that need them before they start, as etcd does for its peer URL.
 *
 * A port must stay free until the process binds it. Ports are chosen below the kernel's ephemeral range, so that
 * outgoing connections cannot take them. To avoid conflicts between Lockkeeper processes, each process allocates from
 * its own blocks of ports. It claims a block by listening on the block's first port.
 */
import { hash, randomInt } from 'node:crypto'
import { createServer } from 'node:net'
import type { Server } from 'node:net'

const FIRST_PORT = 12_000
const END_PORT = 32_000
const BLOCK_SIZE = 40
const BLOCK_COUNT = (END_PORT - FIRST_PORT) / BLOCK_SIZE
const DERIVED_PORT_COUNT = 1_000

/**
 * A long-running process releases its oldest blocks so that it does not exhaust the range. The next owner of a block
 * skips any ports that are still in use.
 */
const MAX_HELD_BLOCKS = 12

/** Ports in the newest block that have not been allocated yet. */
let unusedPorts: number[] = []
/** One listener per claimed block. */
const guards: Server[] = []
let claiming: Promise<void> | undefined

/** Returns a free port that is not allocated to any other caller, in this process or another. */
export async function findFreePort (): Promise<number> {
  for (;;) {
    const port = unusedPorts.pop()
    if (port === undefined) {
      claiming ??= claimBlock().finally(() => { claiming = undefined })
      await claiming
      continue
    }
    if (await isFree(port)) return port
  }
}

/** Derives a port from a key, outside the range of {@link findFreePort}. The port is not necessarily free. */
export function derivePort (key: string): number {
  return FIRST_PORT - 1 - hash('sha256', key, 'buffer').readUInt32BE() % DERIVED_PORT_COUNT
}

/** The ports that {@link preferPort} has reserved for this process, each with its lock. */
const reservations = new Map<number, Server>()

/**
 * Returns the first of the preferred ports that is free and that no other Lockkeeper process has reserved, or else any
 * free port. Without the reservation, members that start concurrently would all pick 2379.
 */
export async function preferPort (...preferred: readonly number[]): Promise<number> {
  for (const port of preferred) {
    if (await tryReserve(port) && await isFree(port)) return port
  }
  return findFreePort()
}

async function tryReserve (port: number): Promise<boolean> {
  if (reservations.has(port)) return true
  // An abstract Unix socket (unix(7)): the kernel releases it even if the process crashes.
  const lock = await tryListen(`\0lockkeeper/port/${port}`)
  if (lock !== undefined) reservations.set(port, lock.unref())
  return lock !== undefined
}

async function isFree (port: number): Promise<boolean> {
  const server = await tryListen(port)
  if (server !== undefined) await new Promise(resolve => { server.close(resolve) })
  return server !== undefined
}

/** Releases the reservations of {@link preferPort}, so that another process can pick the same ports. */
export function releasePreferredPorts (): void {
  for (const lock of reservations.values()) lock.close()
  reservations.clear()
}

async function claimBlock (): Promise<void> {
  for (let attempt = 0; attempt < 20 * BLOCK_COUNT; attempt++) {
    const first = FIRST_PORT + BLOCK_SIZE * randomInt(BLOCK_COUNT)
    const guard = await tryListen(first)
    if (guard === undefined) continue
    // The guard must not keep the process alive.
    guard.unref()
    guards.push(guard)
    if (guards.length > MAX_HELD_BLOCKS) guards.shift()?.close()
    unusedPorts = Array.from({ length: BLOCK_SIZE - 1 }, (_, index) => first + 1 + index)
    return
  }
  throw new Error(`cannot find a free port between ${FIRST_PORT} and ${END_PORT}`)
}

/** Binds a port or Unix socket. Resolves with undefined if it is unavailable. */
function tryListen (portOrPath: number | string): Promise<Server | undefined> {
  return new Promise(resolve => {
    const server = createServer()
    server.once('error', () => { resolve(undefined) })
    const address = typeof portOrPath === 'number' ? { port: portOrPath } : { path: portOrPath }
    server.listen(address, () => { resolve(server) })
  })
}
