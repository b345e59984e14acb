import { once } from 'node:events'
import { createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import type { Test } from 'tap'
import { createEndpoint } from '../../../../src/etcd/client/endpoint.ts'

const TIMEOUT_MS = 60_000

/**
 * Calls MemberPromote on a server that rejects the auth token after `latencyMs` of simulated time.
 * @returns the gRPC timeout of each attempt, in milliseconds
 */
async function promoteWithStaleToken (t: Test, latencyMs: number): Promise<number[]> {
  const timeoutsMs: number[] = []
  t.intercept(performance, 'now', { value: () => timeoutsMs.length * latencyMs })
  const server = createServer().on('stream', (stream, headers) => {
    const isLogin = headers[':path'] === '/etcdserverpb.Auth/Authenticate'
    if (!isLogin) timeoutsMs.push(parseInt(String(headers['grpc-timeout']), 10))
    stream.resume().respond({
      'content-type': 'application/grpc',
      'grpc-status': '16',
      // Reporting that auth is disabled completes the login without a protobuf response.
      'grpc-message': isLogin ? 'etcdserver: authentication is not enabled' : 'etcdserver: invalid auth token'
    }, { endStream: true })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const endpoint = createEndpoint(url, { username: 'root', password: 'secret' })
  await endpoint.unary('Cluster.MemberPromote', { ID: '1' }, { timeoutMs: TIMEOUT_MS })
  endpoint.close()
  server.close()
  return timeoutsMs
}

t.test('retries a stale auth token within the original deadline', async t => {
  const timeoutsMs = await promoteWithStaleToken(t, TIMEOUT_MS / 2)
  t.equal(timeoutsMs.length, 2)
  t.ok(timeoutsMs[1]! <= TIMEOUT_MS / 2, 'the retry gets only the remaining time')
})

t.test('does not retry a stale auth token after the deadline', async t => {
  t.equal((await promoteWithStaleToken(t, TIMEOUT_MS)).length, 1)
})
