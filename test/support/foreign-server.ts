/** Serves the plugin in a foreign application. The arguments are the port, a certificate, its key and the endpoints. */
import { readFileSync } from 'node:fs'
import { joinApi } from '../../src/fastify.ts'
import { createForeignApp, PREFIX } from './foreign-app.ts'

const [port, cert = '', key = '', ...endpoints] = process.argv.slice(2)
const app = await createForeignApp({
  https: { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') },
  logger: { stream: process.stderr }
})
await app.register(joinApi, { prefix: PREFIX, etcd: { endpoints } })
await app.listen({ host: '127.0.0.1', port: Number(port) })
app.log.info({ event: 'ready' })
process.once('SIGTERM', () => void app.close())
