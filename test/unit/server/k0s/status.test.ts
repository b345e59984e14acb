import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import t from 'tap'
import { readRunningCommand } from '../../../../src/server/k0s/status.ts'
import { temporaryDirectory } from '../../../support/server.ts'

t.test('reads the command of a running k0s, and none once it has stopped', async t => {
  const statusSocket = join(await temporaryDirectory(t), 'status.sock')
  const server = createServer((_request, response) => response.end(JSON.stringify({ Args: ['k0s'] })))
  await once(server.listen(statusSocket), 'listening')
  t.same(await readRunningCommand({ statusSocket }), ['k0s'])
  await once(server.close(), 'close')
  t.equal(await readRunningCommand({ statusSocket }), undefined)
})
