/**
 * Allocates ports for processes that need them before they start, as etcd does for its peer URL.
 *
 * A port must stay free until the process binds it, so asking the kernel for one, as `get-port` does, is not enough.
 * Ports are chosen below the kernel's ephemeral range, so that outgoing connections cannot take them, and are locked,
 * so that other Lockkeeper processes cannot.
 *
 * A port is locked by binding the UDP port of the same number on loopback. Unlike a lock file, that has the scope of
 * the port itself: all users in one network namespace. Any of them can take it, as they can take the TCP port.
 */
import { hash, randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { hasErrorCode } from '../../lib/errors.ts'
import { bindBriefly, findBindError } from '../../lib/net.ts'

const FIRST_PORT = 12_000
const END_PORT = 32_000
const MAX_ATTEMPTS = 1_000
const DERIVED_PORT_COUNT = 1_000
/** A long-running process unlocks its oldest ports, so that it does not exhaust the range or its file descriptors. */
const MAX_ALLOCATIONS = 500
/** The two kinds of lock are separate, because a process may pass its allocated port to another that prefers it. */
const ALLOCATION_ADDRESS = '127.0.0.2'
const RESERVATION_ADDRESS = '127.0.0.3'

/** Unlocks each port that {@link findFreePort} has allocated, oldest first. */
const allocations: Array<() => void> = []
/** Unlocks each port that {@link preferPort} has reserved. */
const reservations = new Map<number, () => void>()

/**
 * Returns a free port that is not allocated to any other caller, in this process or another. If a local user has taken
 * the whole range, returns a port from the kernel instead.
 */
export async function findFreePort (): Promise<number> {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    const port = randomInt(FIRST_PORT, END_PORT)
    const unlock = await tryLockPort(ALLOCATION_ADDRESS, port)
    if (unlock === undefined) continue
    allocations.push(unlock)
    if (allocations.length > MAX_ALLOCATIONS) allocations.shift()?.()
    if (await isFree(port)) return port
  }
  return (await bindBriefly(undefined, 0)).port
}

/** Derives a port from a key, outside the range of {@link findFreePort}. The port is not necessarily free. */
export function derivePort (key: string): number {
  return FIRST_PORT - 1 - hash('sha256', key, 'buffer').readUInt32BE() % DERIVED_PORT_COUNT
}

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

/** Releases the reservations of {@link preferPort}, so that another process can pick the same ports. */
export function releasePreferredPorts (): void {
  for (const unlock of reservations.values()) unlock()
  reservations.clear()
}

async function tryReserve (port: number): Promise<boolean> {
  if (reservations.has(port)) return true
  const unlock = await tryLockPort(RESERVATION_ADDRESS, port)
  if (unlock !== undefined) reservations.set(port, unlock)
  return unlock !== undefined
}

async function tryLockPort (address: string, port: number): Promise<(() => void) | undefined> {
  const socket = createSocket('udp4').unref()
  try {
    await once(socket.bind({ port, address, exclusive: true }), 'listening')
    return () => { socket.close() }
  } catch (error) {
    socket.close()
    // Any other failure, such as a host without IPv4, is no evidence that the port is taken.
    return hasErrorCode(error, 'EADDRINUSE') ? undefined : () => undefined
  }
}

async function isFree (port: number): Promise<boolean> {
  return await findBindError(undefined, port) === undefined
}
