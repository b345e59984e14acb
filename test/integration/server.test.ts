import { once } from 'node:events'
import { connect } from 'node:tls'
import t from 'tap'
import type { AdmissionStatus } from '../../src/api/schemas/schemas.ts'
import { findFreePort } from '../../src/member/etcd/free-port.ts'
import { freeUrl } from '../support/free-url.ts'
import {
  createBearerToken, createViewerToken, lockkeeper, MEMBERS_PATH, startCommand, startServer, temporaryDirectory
} from '../support/server.ts'
import type { HttpResponse } from '../support/server.ts'
import { until } from '../support/until.ts'

t.test('restarts immediately after SIGKILL with its members and tokens intact', async t => {
  const server = await startServer(t)
  const token = await createBearerToken(server)
  const joinRequest = { node: 'a', peerAddress: await freeUrl('https') }
  const before = await server.request('POST', MEMBERS_PATH, token, joinRequest)
  t.equal(before.status, 200)
  await server.stop('SIGKILL')

  const restarted = await startServer(t, { dataDir: server.dataDir, port: server.port })
  const after = await restarted.request('POST', MEMBERS_PATH, token, joinRequest)
  t.same(JSON.parse(after.text), JSON.parse(before.text), 'a repeated request returns the same membership')

  await t.test('a second server refuses to use the same data directory', async t => {
    const result = await lockkeeper('serve', `--data-dir=${server.dataDir}`, '--listen=127.0.0.1:0')
    t.match(result, { code: 1, stderr: 'another server' })
    t.equal((await restarted.request('GET', '/readyz')).status, 200, 'the running server is unaffected')
  })
})

t.test('responds to a held join request before shutting down', async t => {
  // The hold time exceeds the test's duration, so only the shutdown can trigger the response.
  const server = await startServer(t, { flags: ['--hold=60s'] })
  const token = await createBearerToken(server)
  const viewerToken = await createViewerToken(server)
  const requestJoin = async (node: string): Promise<HttpResponse> =>
    server.request('POST', MEMBERS_PATH, token, { node, peerAddress: await freeUrl('https') })
  t.equal((await requestJoin('a')).status, 200)
  const heldRequest = requestJoin('b')
  await until('the second joiner is queued', async () => {
    const { text } = await server.request('GET', '/v1beta1/admission', viewerToken)
    return (JSON.parse(text) as AdmissionStatus).queue.some(({ node }) => node === 'b')
  })

  server.signal('SIGTERM')
  t.match(await heldRequest, {
    status: 503,
    text: /^JoinInProgress: /,
    headers: { 'retry-after': '1', 'connection': 'close' }
  })
  t.equal(await server.exited, 0)
})

t.test('`member remove` calls an unstarted member by the name that it requested', async t => {
  const server = await startServer(t)
  const joinRequest = { node: 'controller-1', peerAddress: await freeUrl('https') }
  t.equal((await server.request('POST', MEMBERS_PATH, await createBearerToken(server), joinRequest)).status, 200)
  t.match(await lockkeeper('member', 'remove', 'controller-1', '--yes', `--data-dir=${server.dataDir}`),
    { code: 0, stdout: /^removed controller-1 / })
})

t.test('`run` logs that it is shutting down on Ctrl-C', async t => {
  const server = await startServer(t)
  t.equal(await server.stop('SIGINT'), 0)
  t.same(server.logs({ event: 'stopping' }).map(({ signal }) => signal), ['SIGINT'])
})

t.test('under `npm start`, the banner says where to run npx, and each log entry is one line', async t => {
  const server = startCommand(t, [
    'run', '--dev', '--log-format=pretty', `--data-dir=${await temporaryDirectory(t)}`,
    `--listen=127.0.0.1:${await findFreePort()}`, `--peer-url=${await freeUrl('https')}`
  ], { npm_command: 'start', npm_config_local_prefix: '/the/clone', NO_COLOR: '1' })
  await server.waitFor('the banner', () => / join --token-file/.exec(server.stdout()) ?? undefined)
  if (process.env['TEST_EXECUTABLE'] === undefined) {
    t.match(server.stdout(), 'npx lockkeeper join')
    t.match(server.stdout(), 'Run npx only in this directory: /the/clone\n')
  } else {
    t.notMatch(server.stdout(), 'npx', 'the executable is no npm package')
  }

  t.equal(await server.stop('SIGINT'), 0)
  t.match(server.output(), /^\[[\d:]+\] INFO: .*"event":"stopping".*"signal":"SIGINT"/m)
})

t.test('status --open prints the fingerprint that a browser must show, and does not name the CA\'s file', async t => {
  const server = await startServer(t)
  const socket = connect({ host: '127.0.0.1', port: server.port, rejectUnauthorized: false })
  await once(socket, 'secureConnect')
  const { fingerprint256 } = socket.getPeerCertificate()
  socket.destroy()
  const { stderr } = await lockkeeper('status', '--open', `--data-dir=${server.dataDir}`)
  t.match(stderr, fingerprint256)
  t.notMatch(stderr, /import|ca\.crt/)
})
