import t from 'tap'
import { once } from 'node:events'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { createServer } from 'node:net'
import { findFreePort, preferPort } from '../../../src/lib/free-port.ts'

t.test('a wanted port is given to one process, and to nobody while somebody listens there', async t => {
  const wanted = await findFreePort()
  t.equal(await preferPort(wanted), wanted)
  t.equal(await preferPort(wanted), wanted, 'asked for again, as when etcd is started again')
  const source = JSON.stringify(join(import.meta.dirname, '../../../src/lib/free-port.ts'))
  const script = `import { portOr } from ${source}; console.log(await portOr(${wanted}))`
  const flags = ['--import=tsx', '--input-type=module', '--eval', script]
  const { stdout } = await promisify(execFile)(process.execPath, flags)
  t.not(Number(stdout), wanted, 'another process gets another one, though nobody listens yet')
  t.ok(Number(stdout) > 1_000)
  const server = createServer().listen(wanted, '127.0.0.1')
  await once(server, 'listening')
  t.not(await preferPort(wanted), wanted)
  server.close()
})
