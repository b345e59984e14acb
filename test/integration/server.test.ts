import t from 'tap'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { freeUrl } from '../support/free-url.ts'
import { createBearerToken, lockkeeper, startCommand, startServer, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

const URL = '/v1beta1/etcd/members'

t.test('a server killed with -9 and restarted at once finds its data and tokens, and no orphaned etcd', async t => {
  const first = await startServer(t)
  const token = await createBearerToken(first)
  const peerAddress = await freeUrl('https')
  const joined = await first.request('POST', URL, token, { node: 'a', peerAddress })
  t.equal(joined.status, 200)
  first.signal('SIGKILL')
  await first.exited

  const second = await startServer(t, { dataDir: first.dataDir, port: first.port })
  const again = await second.request('POST', URL, token, { node: 'a', peerAddress })
  t.same(JSON.parse(again.text), JSON.parse(joined.text), 'the same member of the same cluster')

  const { code, stderr } = await lockkeeper('serve', `--data-dir=${first.dataDir}`, '--listen=127.0.0.1:0')
  const refusal = new RegExp(`a server \\(process ${second.pid}\\) runs with this data directory already`)
  t.match({ code, stderr }, { code: 1, stderr: refusal })
  t.equal((await second.request('GET', '/readyz')).status, 200, 'which leaves the one that runs alone')
})

t.test('a joiner that is held when the server is told to stop gets its answer', async t => {
  // Holds a joiner for longer than this test takes.
  const server = await startServer(t, { flags: ['--hold=60s'] })
  const [token, viewer] = [await createBearerToken(server), await createBearerToken(server, '--role=viewer')]
  const ask = async (node: string): ReturnType<typeof server.request> =>
    server.request('POST', URL, token, { node, peerAddress: await freeUrl('https') })
  t.equal((await ask('a')).status, 200)
  const held = ask('b')
  await until('it stands in the line', async () => {
    const { text } = await server.request('GET', '/v1beta1/admission', viewer)
    return text.includes('"node":"b"')
  })
  server.signal('SIGTERM')
  t.match(await held, { status: 503, text: /^JoinInProgress: /, headers: { 'retry-after': '1', 'connection': 'close' } })
  t.equal(await server.exited, 0)
})

t.test('a start that gets nowhere says what keeps it, and ends when it is told to', async t => {
  const dataDir = await temporaryDirectory(t)
  const silent = join(dataDir, 'etcd-that-hangs')
  const script = '#!/bin/sh\ncase "$*" in *--version*) echo "etcd Version: 3.5.16" ;; *) exec sleep 600 ;; esac\n'
  await writeFile(silent, script, { mode: 0o755 })
  const args = ['serve', '--listen=127.0.0.1:0', `--data-dir=${dataDir}`]
  const server = startCommand(t, args, { LOCKKEEPER_ETCD_BINARY: silent })
  await server.waitForOutput(/ECONNREFUSED.*the embedded etcd does not serve yet/)
  server.signal('SIGTERM')
  t.equal(await server.exited, 0)
})
