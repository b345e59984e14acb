/** Registers `lockkeeper/fastify` in a foreign application, and sends it requests. */
import type { FastifyInstance, InjectOptions } from 'fastify'
import type { Test } from 'tap'
import { joinApi } from '../../src/fastify.ts'
import type { Caller, JoinApiOptions } from '../../src/fastify.ts'
import { createForeignApp, PREFIX } from './foreign-app.ts'
import { freeUrl } from './free-url.ts'
import { MEMBERS_PATH } from './server.ts'
import { until } from './until.ts'

export const MEMBERS = PREFIX + MEMBERS_PATH
export const SECRET = 'a'.repeat(32)
export const CONTROLLER: Caller = { id: 'alice', role: 'controller' }

/** Returns a join request that is not held. */
export async function buildJoin (node: string, fields: object = {}, url = MEMBERS): Promise<InjectOptions> {
  return { method: 'POST', url, headers: { prefer: 'wait=0' }, body: { node, peerAddress: await freeUrl(), ...fields } }
}

/** On a busy machine, a registration can end before etcd has responded. */
export async function awaitReady (app: FastifyInstance): Promise<void> {
  await until('the plugin is ready', async () => {
    return (await app.inject({ url: `${PREFIX}/readyz`, headers: { cookie: 'a' } })).statusCode === 200
  })
}

/** Registers the plugin in a new foreign application, and returns that with its log. */
export async function embed (t: Test, options: JoinApiOptions): Promise<{ app: FastifyInstance, log: string[] }> {
  const log: string[] = []
  const app = await createForeignApp({ logger: { stream: { write: (line: string) => log.push(line) } } })
  t.teardown(async () => app.close())
  await app.register(joinApi, { prefix: PREFIX, ...options })
  return { app, log }
}
