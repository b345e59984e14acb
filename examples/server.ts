/**
 * A control plane that serves the join API beside its own routes. See docs/library.md.
 *
 * Copy it into your project, run `npm pkg set type=module`, and start it with `npx tsx server.ts` and these variables:
 * - ENDPOINTS: the URLs of an etcd with TLS, separated by commas.
 * - PKI_DIR: a directory whose `etcd/` has `ca.crt`, `ca.key`, `peer.crt` and `peer.key`.
 * - HOST, PORT, API_CERT and API_KEY: the listener, and the files of its certificate and key.
 * - JOIN_SECRET: any secret, which the controllers must send.
 */
import { createHash, timingSafeEqual } from 'node:crypto'
import { readFileSync } from 'node:fs'
import Fastify from 'fastify'
import { joinApi } from 'lockkeeper/fastify'

function env (name: string): string {
  const value = process.env[name] ?? ''
  if (value === '') throw new Error(`${name} is not set`)
  return value
}

const digest = (text = ''): Buffer => createHash('sha256').update(text).digest()
const expected = digest(`Bearer ${env('JOIN_SECRET')}`)
const pkiDir = env('PKI_DIR')

const app = Fastify({
  logger: true,
  https: { cert: readFileSync(env('API_CERT')), key: readFileSync(env('API_KEY')) }
})
app.get('/', async () => ({ hello: 'control plane' }))

await app.register(joinApi, {
  prefix: '/etcd',
  etcd: {
    endpoints: env('ENDPOINTS').split(','),
    ca: `${pkiDir}/etcd/ca.crt`,
    cert: `${pkiDir}/etcd/peer.crt`,
    key: `${pkiDir}/etcd/peer.key`
  },
  // With etcd/ca.key in there, the plugin signs the controllers' certificates.
  pkiDir,
  onEvent: ({ type, member }) => { app.log.info({ member }, `member ${type}`) },
  authenticate: async request => {
    const isKnown = timingSafeEqual(digest(request.headers.authorization), expected)
    return isKnown ? { id: 'controllers', role: 'controller' } : undefined
  }
})

await app.listen({ host: env('HOST'), port: Number(env('PORT')) })
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void app.close())
