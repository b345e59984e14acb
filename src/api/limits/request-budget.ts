/**
 * Bounds what a client can send for one response, before the HTTP parser sees any of it.
 *
 * Node allocates hundreds of bytes for each piece of a request, however small, and its own limits and Fastify's apply
 * only to some parts of some requests. This budget does not depend on the route, the token or the parser's state.
 */
import type { Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { formatRawResponse, Problem } from '../plugins/problems.ts'

/** The largest body, and 8 KiB for its headers and framing. */
export const MAX_REQUEST_BYTES = 24 * 1024
/**
 * A piece ends with a line or a TLS record. That covers every header, chunk, trailer and pipelined request. A chunk is
 * two or three pieces, and a library that streams JSON sends dozens of chunks.
 */
export const MAX_REQUEST_PIECES = 512
/** Closing a socket with unread input resets it, so the client first gets time to read the response. */
const LINGER_MS = 1_000
const LINE_FEED = 0x0a

const OVER_BUDGET_RESPONSE = formatRawResponse(new Problem('PayloadTooLarge',
  `the request exceeds ${MAX_REQUEST_BYTES} bytes, or ${MAX_REQUEST_PIECES} lines and TLS records. ` +
  'Send less, or send it in larger chunks'))

interface Usage {
  bytes: number
  pieces: number
  lastResponse?: ServerResponse
}

/** Closes connections that exceed the budget. It is renewed once a request and its response are complete. */
export function enforceRequestBudget (server: Server): void {
  const usages = new WeakMap<Socket, Usage>()
  server.on('secureConnection', (socket: Socket) => {
    const usage: Usage = { bytes: 0, pieces: 0 }
    usages.set(socket, usage)
    inspectInput(socket, piece => {
      usage.bytes += piece.length
      usage.pieces++
      if (isOverBudget(usage)) refuse(socket, usage.lastResponse)
    })
    // A TLS key update is a record without data, and OpenSSL accepts any number. This event is its only trace, and
    // Node 20 does not emit it. OpenSSL is still reading, so no response can be written.
    socket.on('keylog', () => {
      usage.pieces++
      if (isOverBudget(usage)) socket.destroy()
    })
  })
  server.on('request', (request, response) => {
    const usage = usages.get(request.socket)
    if (usage === undefined) return
    usage.lastResponse = response
    response.once('finish', () => {
      // After an early response, the rest of the body must not count against the next request.
      if (request.complete) renew(usage)
      else request.once('end', () => renew(usage))
    })
  })
}

function renew (usage: Usage): void {
  usage.bytes = 0
  usage.pieces = 0
}

function isOverBudget ({ bytes, pieces }: Usage): boolean {
  return bytes > MAX_REQUEST_BYTES || pieces > MAX_REQUEST_PIECES
}

/** Calls `inspect` before each piece is parsed. Once the socket can no longer respond, nothing more is read. */
function inspectInput (socket: Socket, inspect: (piece: Buffer) => void): void {
  // Without a listener, Node's parser reads from the native socket and bypasses the stream.
  socket.on('data', () => undefined)
  // The listener itself would be too late: a paused socket buffers thousands of small records without emitting them.
  const push = socket.push.bind(socket)
  socket.push = (record: Buffer | null) => {
    if (record === null) return push(null)
    let hasRoom = true
    for (const piece of splitLines(record)) {
      if (socket.writable) inspect(piece)
      if (!socket.writable) return false
      hasRoom = push(piece)
    }
    return hasRoom
  }
}

function * splitLines (record: Buffer): Generator<Buffer> {
  let start = 0
  while (start < record.length) {
    const lineFeed = record.indexOf(LINE_FEED, start)
    const end = lineFeed === -1 ? record.length : lineFeed + 1
    yield record.subarray(start, end)
    start = end
  }
}

function refuse (socket: Socket, lastResponse: ServerResponse | undefined): void {
  const isNextRequest = lastResponse === undefined || (lastResponse.writableFinished && lastResponse.req.complete)
  const needsResponse = isNextRequest || !lastResponse.headersSent
  if (needsResponse) socket.write(OVER_BUDGET_RESPONSE)
  socket.end()
  setTimeout(() => socket.destroy(), LINGER_MS).unref()
}
