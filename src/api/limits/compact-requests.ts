/**
 * Keeps a parsed request about as small as it was on the wire. A client can make the server hold one for minutes, and
 * each chunk, header, query parameter and JSON value takes up to hundreds of times its own size.
 */
import { IncomingMessage } from 'node:http'
import { parse } from 'node:querystring'
import type { ParsedUrlQuery } from 'node:querystring'
import fp from 'fastify-plugin'

/** Applies to headers, trailers and query parameters separately. Apache and HAProxy allow as many headers. */
const MAX_FIELDS = 100
const EMPTY = Buffer.alloc(0)

/** A request that delivers its body in one piece, once it is complete. The request budget bounds its size. */
export class CompactRequest extends IncomingMessage {
  #body = EMPTY
  #length = 0

  override push (chunk: Buffer | null): boolean {
    if (chunk !== null) {
      this.#append(chunk)
      return true
    }
    if (this.#length > 0) super.push(this.#body.subarray(0, this.#length))
    this.#body = EMPTY
    return super.push(null)
  }

  #append (chunk: Buffer): void {
    const length = this.#length + chunk.length
    // Doubling avoids copying the whole body for each chunk.
    if (length > this.#body.length) this.#body = Buffer.concat([this.#body], Math.max(length, 2 * this.#length))
    chunk.copy(this.#body, this.#length)
    this.#length = length
  }
}

/** Parses a query string, and ignores the parameters beyond the limit. */
export function parseQuery (query: string): ParsedUrlQuery {
  return parse(query, '&', '=', { maxKeys: MAX_FIELDS })
}

export default fp(async app => {
  app.server.maxHeadersCount = MAX_FIELDS
  // The request stays reachable while its response is unread, and while its connection is idle.
  app.addHook('onSend', (request, _reply, _payload, done) => {
    request.body = undefined
    done()
  })
}, { name: 'compact-requests' })
