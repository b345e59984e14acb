import t from 'tap'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { createServer } from 'node:net'
import { findFreePort, preferPort } from '../../../../src/member/etcd/free-port.ts'

t.test('allocates each port once, below the ephemeral range, and keeps it locked', async t => {
  const ports = await Promise.all(Array.from({ length: 400 }, findFreePort))
  t.equal(new Set(ports).size, ports.length)
  t.ok(Math.max(...ports) < 32_768)
  const rival = createSocket('udp4')
  t.teardown(() => { rival.close() })
  await t.rejects(once(rival.bind(ports[0], '127.0.0.2'), 'listening'), { code: 'EADDRINUSE' })
})

t.test('reserves a preferred port for one process, and falls back while the port is in use', async t => {
  const preferred = await findFreePort()
  t.equal(await preferPort(preferred), preferred)
  t.equal(await preferPort(preferred), preferred, 'the same process gets it again, as on an etcd restart')
  const source = JSON.stringify(join(import.meta.dirname, '../../../../src/member/etcd/free-port.ts'))
  const script = `import { preferPort } from ${source}; console.log(await preferPort(${preferred}))`
  const flags = ['--import=tsx', '--input-type=module', '--eval', script]
  const { stdout } = await promisify(execFile)(process.execPath, flags)
  t.not(Number(stdout), preferred, 'another process gets a different port, even before the reserved one is bound')
  t.ok(Number(stdout) > 1_000)
  const server = createServer().listen(preferred, '127.0.0.1')
  await once(server, 'listening')
  t.not(await preferPort(preferred), preferred)
  server.close()
})
