import type { FastifyInstance } from 'fastify'

/**
 * Listens, but delays all requests until `announce` has finished. A script that waits for `/readyz` can then run a
 * command at once, which finds the server through its state file.
 */
export async function listenAndAnnounce (
  app: FastifyInstance, address: { readonly port: number, readonly host: string }, announce: () => Promise<void>
): Promise<void> {
  app.addHook('onRequest', async () => announced)
  const announced = app.listen({ ...address, listenTextResolver: url => `listening on ${url}` }).then(announce)
  await announced
}
