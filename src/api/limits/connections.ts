/** Protects the server against connection exhaustion by unauthenticated clients. */
import { readFileSync } from 'node:fs'
import type { Server, Socket } from 'node:net'

/** Covers the entire handshake. Node's built-in timeout resets whenever a byte arrives. */
const HANDSHAKE_TIMEOUT_MS = 10_000
/** Leaves ample headroom above 1,000 concurrently held join requests. */
const MAX_CONNECTIONS = 4_096
/** A safe lower bound for the open file limit on systems other than Linux. */
const FALLBACK_OPEN_FILE_LIMIT = 256

export interface Connections {
  /** Closes all open connections immediately. */
  destroyAll: () => void
}

export interface ConnectionLimits {
  readonly maxConnections?: number
  readonly handshakeTimeoutMs?: number
}

/**
 * Limits the number of open connections and the duration of TLS handshakes.
 *
 * At the limit, the server drops the oldest connection from the address with the most connections. No single host can
 * starve the rest, and unlike a per-address cap, this also works when all clients are behind one load balancer.
 * @param limits overrides for tests
 */
export function limitOpenConnections (server: Server, limits: ConnectionLimits = {}): Connections {
  const {
    maxConnections = Math.min(MAX_CONNECTIONS, readOpenFileLimit() / 2),
    handshakeTimeoutMs = HANDSHAKE_TIMEOUT_MS
  } = limits
  /** Each set is ordered oldest first. */
  const socketsByAddress = new Map<string, Set<Socket>>()
  let count = 0
  /** Keyed by address and port, because `secureConnection` emits a different socket object than `connection`. */
  const handshakeTimers = new Map<string, NodeJS.Timeout>()

  function untrack (address: string, socket: Socket): void {
    const sockets = socketsByAddress.get(address)
    if (sockets?.delete(socket) !== true) return
    count--
    if (sockets.size === 0) socketsByAddress.delete(address)
  }

  function dropFromBusiestAddress (): void {
    const [address, sockets] = [...socketsByAddress]
      .reduce((busiest, entry) => entry[1].size > busiest[1].size ? entry : busiest)
    const [oldest] = sockets
    if (oldest === undefined) return
    oldest.destroy()
    untrack(address, oldest)
  }

  server.on('connection', (socket: Socket) => {
    const { remoteAddress: address = '' } = socket
    const id = connectionId(socket)
    if (count >= maxConnections) dropFromBusiestAddress()
    socketsByAddress.set(address, (socketsByAddress.get(address) ?? new Set()).add(socket))
    count++
    handshakeTimers.set(id, setTimeout(() => socket.destroy(), handshakeTimeoutMs))
    socket.once('close', () => {
      untrack(address, socket)
      clearHandshakeTimer(id)
    })
  })
  server.on('secureConnection', (socket: Socket) => clearHandshakeTimer(connectionId(socket)))

  function clearHandshakeTimer (id: string): void {
    clearTimeout(handshakeTimers.get(id))
    handshakeTimers.delete(id)
  }

  return {
    destroyAll () {
      for (const sockets of socketsByAddress.values()) for (const socket of sockets) socket.destroy()
    }
  }
}

function connectionId ({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`
}

/** Returns the hard limit on open files. Node raises the soft limit to this value at startup. */
function readOpenFileLimit (): number {
  try {
    const [, , hardLimit] = /^Max open files +(\S+) +(\S+)/m.exec(readFileSync('/proc/self/limits', 'utf8')) ?? []
    return hardLimit === 'unlimited' ? Infinity : Number(hardLimit)
  } catch {
    // Best effort: /proc exists only on Linux, and a sandbox may deny access to it.
    return FALLBACK_OPEN_FILE_LIMIT
  }
}
