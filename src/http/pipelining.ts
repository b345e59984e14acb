/**
 * Ends connections on which requests come without waiting for answers. Node begins with all of them at once, however
 * many there are, and forgets those that are not answered when the connection ends: their files then stay open. No
 * client does that: balancers, browsers, Go and curl wait, and HTTP lets a server close at any time (RFC 9112, 9.3.2).
 */
import type { RequestListener, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'

/** Call it when the server has its listeners for requests. */
export function rejectPipelining (server: Server): void {
  const handlers = server.listeners('request') as RequestListener[]
  const latest = new WeakMap<Socket, ServerResponse>()
  server.removeAllListeners('request')
  server.on('request', (request, response) => {
    const { socket } = request
    const before = latest.get(socket)
    latest.set(socket, response)
    const handle = (): void => { for (const handler of handlers) handler.call(server, request, response) }
    if (response.socket !== null) handle()
    // The client may have the whole answer before Node knows that it was sent.
    else if (before?.writableEnded === true) before.once('close', () => { if (response.socket !== null) handle() })
    else socket.destroy()
  })
}
