/** Held requests: how long a client will wait for its response, and whether it still does. */
import type { Http2ServerResponse } from 'node:http2'
import type { FastifyReply } from 'fastify'
import fp from 'fastify-plugin'

const MAX_WAIT_SECONDS = 60

declare module 'fastify' {
  interface FastifyReply {
    /** Returns for how long the request may be held, in milliseconds, and confirms a `Prefer: wait` header. */
    negotiateHoldMs: () => number
  }
}

export interface HoldOptions {
  /** The time to hold a request that has no `Prefer: wait` header (`--hold`). */
  readonly holdMs: number
}

export default fp<HoldOptions>(async (app, { holdMs }) => {
  app.decorateReply('negotiateHoldMs', function () {
    const waitSeconds = parsePreferWait(this.request.headers['prefer'])
    // A k0s client times out after ten seconds in total, including the time spent on authentication.
    if (waitSeconds === undefined) return Math.max(0, holdMs - this.elapsedTime)
    void this.header('preference-applied', `wait=${waitSeconds}`)
    return waitSeconds * 1_000
  })
}, { name: 'hold' })

/** Returns the requested wait in whole seconds, capped at 60, or undefined if the header has no valid `wait`. */
export function parsePreferWait (header: string | readonly string[] | undefined): number | undefined {
  const preferences = typeof header === 'string' ? header : header?.join(',') ?? ''
  for (const preference of preferences.split(',')) {
    // RFC 7240, section 2: names are case-insensitive, values may be quoted, and parameters follow a semicolon.
    // If a preference is repeated, the first occurrence wins.
    const match = /^\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:;.*)?$/i.exec(preference)
    if (match !== null) return Math.min(MAX_WAIT_SECONDS, Number(match[1]))
  }
  return undefined
}

/**
 * Returns a signal that aborts once the handler can no longer respond: the client has disconnected, or an application's
 * `handlerTimeout` has responded instead.
 *
 * Fastify's onRequestAbort and `request.signal` cannot detect this, because the request stream closes as soon as the
 * body has been read (Fastify 5.12). The response's `close` is reliable: it covers a destroyed socket, a FIN, an RST
 * and the reset of an HTTP/2 stream.
 */
export function createDisconnectSignal (reply: FastifyReply): AbortSignal {
  const controller = new AbortController()
  const { raw } = reply
  // Every response closes in the end, and the default reason would capture a stack trace.
  const abort = (): void => { controller.abort('closed') }
  if (isClosed(raw)) abort()
  else raw.once('close', abort)
  return controller.signal
}

/** Reports whether it is too late to listen for a response's `close`. In HTTP/2, only its stream has that state. */
export function isClosed (response: FastifyReply['raw'] | Http2ServerResponse): boolean {
  return 'stream' in response ? response.stream.destroyed : response.destroyed
}
