import { setImmediate } from 'node:timers/promises'
import type { FastifyInstance } from 'fastify'

/**
 * Listens, but delays all requests until `announce` has finished. A script that waits for `/readyz` can then run a
 * command at once, which finds the server through its state file.
 */
export async function listenAndAnnounce (
  app: FastifyInstance, address: { readonly port: number, readonly host: string }, announce: () => Promise<void>
): Promise<void> {
  app.addHook('onRequest', async () => released)
  const listenTextResolver = (url: string): string => `listening on ${url}`
  const announced = app.listen({ ...address, exclusive: true, listenTextResolver }).then(announce)
  // Requests wait for one more turn of the event loop, so that the caller can report the start before they succeed.
  const released = announced.then(async () => setImmediate())
  // The caller gets the error, even if no request is waiting.
  released.catch(() => undefined)
  await announced
}
