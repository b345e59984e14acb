/**
 * Bounds what a client can send before its TLS handshake has keys.
 *
 * OpenSSL accepts a ClientHello of 128 KiB, and keeps the lists in it as objects of fifty times their size. Node has no
 * option for that, and OpenSSL reads from the socket directly once the handshake has begun.
 */
import type { Server, Socket } from 'node:net'

/** A browser's ClientHello has about 2 KiB, with a post-quantum key and a session ticket. */
export const MAX_HANDSHAKE_BYTES = 4 * 1024

// RFC 8446, sections 4 and 5.1
const HANDSHAKE_RECORD = 22
const RECORD_HEADER_BYTES = 5
const MESSAGE_HEADER_BYTES = 4
/** A HelloRetryRequest, a ChangeCipherSpec and an alert. A response that accepts a ClientHello is longer. */
const MAX_RETRY_REQUEST_BYTES = 93 + 6 + 7

/** Closes connections that exceed the budget. Call it while the TLS server has only its own connection listener. */
export function enforceHandshakeBudget (server: Server): void {
  const [startHandshake] = server.listeners('connection') as [(socket: Socket) => void]
  /** The connections whose ClientHello is not known to have been accepted. */
  const unaccepted = new Set<Socket>()
  /** `keylog` is emitted for each of a connection's keys. */
  const withKeys = new WeakSet<Socket>()

  server.off('connection', startHandshake)
  server.on('connection', (socket: Socket) => {
    // Until the handshake begins, nothing else handles a reset.
    socket.on('error', () => undefined)
    socket.once('close', () => unaccepted.delete(socket))
    onceSmallHello(socket, () => {
      unaccepted.add(socket)
      startHandshake.call(server, socket)
    })
  })

  /**
   * A HelloRetryRequest allows a second ClientHello, which shows only once it is parsed, as keys or as an error.
   * Node frees it after serving all other sockets, so those that may have sent one too are closed unread.
   * An attacker can thus lock out a client that needs a HelloRetryRequest. By default, Go, Node and curl need none.
   */
  function checkSecondHellos (): void {
    for (const socket of unaccepted) {
      if (socket.bytesWritten > MAX_RETRY_REQUEST_BYTES) unaccepted.delete(socket)
    }
    const retrying = [...unaccepted].filter(({ bytesWritten }) => bytesWritten > 0)
    if (retrying.every(({ bytesRead }) => bytesRead <= MAX_HANDSHAKE_BYTES)) return
    for (const socket of retrying) {
      unaccepted.delete(socket)
      socket.destroy()
    }
  }

  server.on('tlsClientError', checkSecondHellos)
  server.on('keylog', (_line: Buffer, secureSocket: Socket) => {
    if (!withKeys.has(secureSocket)) checkSecondHellos()
    withKeys.add(secureSocket)
  })
}

/** Calls `listener` once the socket holds an unread ClientHello within the budget. Closes it at any other input. */
function onceSmallHello (socket: Socket, listener: () => void): void {
  // The extra byte shows that the budget was exceeded.
  const buffer = Buffer.alloc(MAX_HANDSHAKE_BYTES + 1)
  let length = 0
  socket.on('data', function onData (chunk: Buffer) {
    length += chunk.copy(buffer, length)
    const input = buffer.subarray(0, length)
    const state = inspectHello(input)
    if (state === 'invalid') socket.destroy()
    if (state !== 'complete') return
    socket.off('data', onData).pause().unshift(input)
    listener()
  })
}

/** A ClientHello must be in one record, as TLS libraries send any of this size. */
function inspectHello (input: Buffer): 'partial' | 'complete' | 'invalid' {
  if (input.length > MAX_HANDSHAKE_BYTES || input[0] !== HANDSHAKE_RECORD) return 'invalid'
  if (input.length < RECORD_HEADER_BYTES + MESSAGE_HEADER_BYTES) return 'partial'
  const recordBytes = input.readUInt16BE(3)
  const messageBytes = input.readUIntBE(RECORD_HEADER_BYTES + 1, 3)
  if (recordBytes !== MESSAGE_HEADER_BYTES + messageBytes) return 'invalid'
  return input.length < RECORD_HEADER_BYTES + recordBytes ? 'partial' : 'complete'
}
