import type { RequestListener, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'

/**
 * Closes connections that pipeline requests. Call it after the server's request listeners are attached.
 *
 * Node dispatches any number of pipelined requests concurrently, and abandons the unfinished responses when the
 * connection closes, which leaks their open files. Load balancers, browsers, Go and curl do not pipeline, and HTTP
 * allows a server to close a connection at any time (RFC 9112, 9.3.2).
 */
export function rejectPipelining (server: Server): void {
  const handlers = server.listeners('request') as RequestListener[]
  const lastResponses = new WeakMap<Socket, ServerResponse>()
  server.removeAllListeners('request')
  // Node itself would respond to an unknown `Expect` header, or to a missing `Host`, and queue any number of responses.
  server.on('checkExpectation', (request, response) => server.emit('request', request, response))
  Object.assign(server, { requireHostHeader: false })
  server.on('request', (request, response) => {
    const { socket } = request
    const previous = lastResponses.get(socket)
    lastResponses.set(socket, response)
    const handle = (): void => { for (const handler of handlers) handler.call(server, request, response) }
    // Node assigns the socket to one response at a time.
    if (response.socket !== null) {
      handle()
    } else if (previous?.writableEnded === true) {
      // A client can receive the previous response and send its next request before Node releases the socket.
      previous.once('close', () => { if (response.socket !== null) handle() })
    } else {
      socket.destroy()
    }
  })
}
