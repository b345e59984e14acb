/** Answers requests that never reach Fastify, because they are not HTTP or arrive too slowly. */
import { randomUUID } from 'node:crypto'
import type { Socket } from 'node:net'
import { REQUEST_ID_HEADER } from './request-log.ts'

const STATUS: Readonly<Record<string, string>> = {
  ERR_HTTP_REQUEST_TIMEOUT: '408 Request Timeout',
  HPE_HEADER_OVERFLOW: '431 Request Header Fields Too Large'
}

export function handleClientError ({ code = '' }: Error & { code?: string }, socket: Socket): void {
  // After a failed handshake nothing can be written, and the socket would stay open.
  if (!socket.writable || !/^(HPE|ERR_HTTP)_/.test(code)) {
    socket.destroy()
    return
  }
  const status = STATUS[code] ?? '400 Bad Request'
  const text = `${status.slice(4)}\n`
  socket.write([
    `HTTP/1.1 ${status}`,
    `${REQUEST_ID_HEADER}: ${randomUUID()}`,
    'content-type: text/plain',
    `content-length: ${Buffer.byteLength(text)}`,
    'connection: close',
    '',
    text
  ].join('\r\n'))
  // `end` alone would wait for the client to close its side.
  socket.destroySoon()
}
