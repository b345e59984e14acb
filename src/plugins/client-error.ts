import { randomUUID } from 'node:crypto'
import type { Socket } from 'node:net'
import { REQUEST_ID_HEADER } from './request-log.ts'

const STATUS_BY_ERROR_CODE: Readonly<Record<string, string>> = {
  ERR_HTTP_REQUEST_TIMEOUT: '408 Request Timeout',
  HPE_HEADER_OVERFLOW: '431 Request Header Fields Too Large'
}

/** Responds to malformed or timed-out requests, which never reach Fastify, and closes the connection. */
export function handleClientError ({ code = '' }: Error & { code?: string }, socket: Socket): void {
  // No response can be written after a failed TLS handshake, but the socket must still be closed.
  if (!socket.writable || !/^(HPE|ERR_HTTP)_/.test(code)) {
    socket.destroy()
    return
  }
  const status = STATUS_BY_ERROR_CODE[code] ?? '400 Bad Request'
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
