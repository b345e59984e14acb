/**
 * Keeps strangers from using up the server's connections. A TLS handshake has a time limit. When all places are taken,
 * the address that has the most gives up its oldest one: so one host cannot keep the others out, and a load balancer
 * may stand in front of all of them.
 */
import { readFileSync } from 'node:fs'
import type { Server } from 'node:http'
import type { Socket } from 'node:net'

/** For the whole handshake. Node's own limit starts anew with every byte. */
const HANDSHAKE_TIMEOUT_MS = 10_000
/** A thousand joiners that are held at once, several times over. */
const MAX_CONNECTIONS = 4_096

export interface Connections {
  /** Ends them all at once. */
  destroyAll: () => void
}

/** @param limits only tests give their own: how many connections may be open at once, and the time for a handshake */
export function limitConnections (server: Server, limits: { max?: number, handshakeMs?: number } = {}): Connections {
  const { max = Math.min(MAX_CONNECTIONS, openFileLimit() / 2), handshakeMs = HANDSHAKE_TIMEOUT_MS } = limits
  /** By address, the oldest first. */
  const open = new Map<string, Set<Socket>>()
  let count = 0
  /** By address and port: after the handshake there is another object for the same connection. */
  const handshakes = new Map<string, NodeJS.Timeout>()

  function forget (address: string, socket: Socket): void {
    const sockets = open.get(address)
    if (sockets?.delete(socket) !== true) return
    count--
    if (sockets.size === 0) open.delete(address)
  }

  function makeRoom (): void {
    const [address, sockets] = [...open].reduce((most, other) => other[1].size > most[1].size ? other : most)
    const [oldest] = sockets
    if (oldest === undefined) return
    oldest.destroy()
    forget(address, oldest)
  }

  server.on('connection', (socket: Socket) => {
    const { remoteAddress: address = '' } = socket
    const id = idOf(socket)
    if (count >= max) makeRoom()
    open.set(address, (open.get(address) ?? new Set()).add(socket))
    count++
    handshakes.set(id, setTimeout(() => socket.destroy(), handshakeMs))
    socket.once('close', () => {
      forget(address, socket)
      endHandshake(id)
    })
  })
  server.on('secureConnection', (socket: Socket) => endHandshake(idOf(socket)))

  function endHandshake (id: string): void {
    clearTimeout(handshakes.get(id))
    handshakes.delete(id)
  }

  return {
    destroyAll () {
      for (const sockets of open.values()) for (const socket of sockets) socket.destroy()
    }
  }
}

function idOf ({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`
}

/** Node has raised it to the hard limit by now. Other systems than Linux allow at least 256. */
function openFileLimit (): number {
  try {
    const [, , hard] = /^Max open files +(\S+) +(\S+)/m.exec(readFileSync('/proc/self/limits', 'utf8')) ?? []
    return hard === 'unlimited' ? Infinity : Number(hard)
  } catch {
    return 256
  }
}
