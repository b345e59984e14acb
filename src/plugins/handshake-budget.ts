/**
 * Bounds what a client can send before its TLS handshake has keys.
 *
 * OpenSSL accepts a ClientHello of 128 KiB, and keeps the lists in it as objects of fifty times their size. Node has no
 * option for that, and OpenSSL reads from the socket directly once the handshake has begun.
 */
import type { Server, Socket } from 'node:net'
import { connectionId } from './connections.ts'

/** A browser's ClientHello has about 2 KiB, with a post-quantum key and a session ticket. */
export const MAX_HANDSHAKE_BYTES = 4 * 1024

// RFC 8446, sections 4 and 5.1
const HANDSHAKE_RECORD = 22
const RECORD_HEADER_BYTES = 5
const MESSAGE_HEADER_BYTES = 4
const PREFIX_BYTES = RECORD_HEADER_BYTES + MESSAGE_HEADER_BYTES

/** Closes connections that exceed the budget. Call it while the TLS server has only its own connection listener. */
export function enforceHandshakeBudget (server: Server): void {
  const [startHandshake] = server.listeners('connection') as [(socket: Socket) => void]
  /** The handshakes that have begun, and have no keys yet. In TLS 1.3, the first ClientHello normally yields them. */
  const withoutKeys = new Map<string, Socket>()
  /** `keylog` is emitted for each of a connection's keys. */
  const withKeys = new WeakSet<Socket>()

  server.off('connection', startHandshake)
  server.on('connection', (socket: Socket) => {
    const id = connectionId(socket)
    // Until the handshake begins, nothing else handles a reset.
    socket.on('error', () => undefined)
    socket.once('close', () => { if (withoutKeys.get(id) === socket) withoutKeys.delete(id) })
    peekPrefix(socket, prefix => {
      const wasReset = socket.remoteAddress === undefined
      if (wasReset || !announcesSmallHello(prefix)) {
        socket.destroy()
        return
      }
      withoutKeys.set(id, socket)
      startHandshake.call(server, socket)
    })
  })

  /**
   * A HelloRetryRequest allows a second ClientHello, which shows only once it is parsed, as keys or as an error.
   * Node frees it after serving all other sockets, so those that may have sent one too are closed unread.
   */
  function closeAllIfOverBudget (): void {
    const sockets = [...withoutKeys.values()]
    if (sockets.every(isWithinBudget)) return
    for (const socket of sockets) socket.destroy()
    withoutKeys.clear()
  }

  server.on('tlsClientError', closeAllIfOverBudget)
  server.on('keylog', (_line: Buffer, secureSocket: Socket) => {
    if (withKeys.has(secureSocket)) return
    withKeys.add(secureSocket)
    const id = connectionId(secureSocket)
    // A connection that was reset no longer has an address, and so cannot be found.
    const socket = withoutKeys.get(id)
    if (socket !== undefined && isWithinBudget(socket)) withoutKeys.delete(id)
    else closeAllIfOverBudget()
  })
}

function isWithinBudget ({ bytesRead }: Socket): boolean {
  return bytesRead <= MAX_HANDSHAKE_BYTES
}

/** Calls `listener` with the first bytes, and leaves them in the socket. There are fewer if the client has closed. */
function peekPrefix (socket: Socket, listener: (prefix: Buffer) => void): void {
  socket.on('readable', function onReadable () {
    const prefix = socket.read(PREFIX_BYTES) as Buffer | null
    if (prefix === null) return
    socket.off('readable', onReadable)
    socket.unshift(prefix)
    listener(prefix)
  })
}

function announcesSmallHello (prefix: Buffer): boolean {
  if (prefix.length < PREFIX_BYTES || prefix[0] !== HANDSHAKE_RECORD) return false
  const recordBytes = prefix.readUInt16BE(3)
  const messageBytes = prefix.readUIntBE(RECORD_HEADER_BYTES + 1, 3)
  // In a shorter record, the rest of the prefix would belong to the next record.
  return recordBytes >= MESSAGE_HEADER_BYTES && PREFIX_BYTES + messageBytes <= MAX_HANDSHAKE_BYTES
}
