import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import t from 'tap'
import { readRunningCommand } from '../../../src/k0s/status.ts'
import { temporaryDirectory } from '../../support/server.ts'

t.test('asks a running k0s only once, and notices when it stops', async t => {
  const statusSocket = join(await temporaryDirectory(t), 'status.sock')
  let requests = 0
  const server = createServer((_request, response) => response.end(JSON.stringify({ Args: [`call-${++requests}`] })))
  await once(server.listen(statusSocket), 'listening')
  t.same(await readRunningCommand({ statusSocket }), ['call-1'])
  t.same(await readRunningCommand({ statusSocket }), ['call-1'])
  await once(server.close(), 'close')
  t.equal(await readRunningCommand({ statusSocket }), undefined)
})
