/** The servers against which the client is tested. */
import { readFileSync } from 'node:fs'
import fastify from 'fastify'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Test } from 'tap'
import type { MembershipOptions } from '../../../src/client.ts'
import { joinApi } from '../../../src/fastify.ts'
import { freeUrl } from '../../support/free-url.ts'
import { temporaryDirectory } from '../../support/server.ts'
import { startTlsCluster } from './fixtures.ts'

export const TOKEN = 'the-application\'s.own.token'

type Options = MembershipOptions & { readonly dataDir: string }
type Fault = (request: FastifyRequest, reply: FastifyReply) => unknown

interface Faults {
  before?: Fault | undefined
  after?: Fault | undefined
  authenticated?: (request: FastifyRequest) => void
}

interface SetUpOptions {
  readonly usesTokens?: boolean
  /** The server's user in etcd. */
  readonly login?: { readonly username: string, readonly password: string }
}

/** Starts a cluster and the plugin. `faults.before` and `faults.after` stand in for a proxy. */
export async function setUp (t: Test, { usesTokens = false, login }: SetUpOptions = {}) {
  const cluster = await startTlsCluster(t)
  const { api, tls, endpoints, pkiDir, raw } = cluster
  const app = fastify({ https: { cert: readFileSync(api.cert), key: readFileSync(api.key) } })
  t.teardown(async () => app.close())
  const faults: Faults = {}
  const tokens = new Set([TOKEN])
  app.addHook('onRequest', async (request, reply) => faults.before?.(request, reply))
  app.addHook('onSend', async (request, reply) => { faults.after?.(request, reply) })
  function authenticate (request: FastifyRequest) {
    if (!tokens.has(request.headers.authorization?.replace('Bearer ', '') ?? '')) return undefined
    faults.authenticated?.(request)
    return { id: 1, role: 'controller' } as const
  }
  await app.register(joinApi, {
    prefix: '/etcd',
    etcd: { endpoints, ca: readFileSync(tls.ca), cert: readFileSync(tls.cert, 'utf8'), key: tls.key, ...login },
    pkiDir,
    authenticate: usesTokens ? undefined : authenticate
  })
  const server = { url: `${await app.listen({ host: '127.0.0.1', port: 0 })}/etcd`, ca: api.ca }
  const describe = async (name: string): Promise<Options> => ({
    token: TOKEN, server, name, peerUrl: await freeUrl('https'), dataDir: await temporaryDirectory(t), onWarning () {}
  })
  const countMembers = async (): Promise<number> => (await raw.list(true)).length
  return { ...cluster, app, server, faults, tokens, describe, countMembers }
}
