import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { verifyChallenge } from '../../../../../src/etcd/probe/challenge.ts'
import { createEtcdHttpClient } from '../../../../../src/etcd/probe/http-client.ts'
import { findFreePort } from '../../../../../src/member/etcd/free-port.ts'
import { findReachablePeerUrl, startChallengeListener } from '../../../../../src/member/join/preflight/reachability.ts'
import { startStubServer } from '../../../../support/joiner.ts'

const client = createEtcdHttpClient({})

t.test('the listener passes the challenge until it is closed', async t => {
  const url = `https://127.0.0.1:${await findFreePort()}`
  const { challenge, close } = await startChallengeListener([url])
  t.ok(await verifyChallenge(client, url, challenge, 1_000))
  t.notOk(await verifyChallenge(client, url, 'wrong challenge', 1_000))
  await close()
  t.notOk(await verifyChallenge(client, url, challenge, 1_000))
})

t.test('the listener does not respond to etcd probes', async t => {
  const address = `127.0.0.1:${await findFreePort()}`
  t.teardown((await startChallengeListener([`https://${address}`])).close)
  for (const scheme of ['http', 'https']) {
    t.equal(await client.get(`${scheme}://${address}`, '/version', 1_000), undefined, scheme)
  }
})

t.test('a web server with a predictable response does not pass the challenge', async t => {
  const body = '404 page not found\n'
  for (const status of [404, 200]) {
    const server = createServer((_request, response) => { response.writeHead(status).end(body) }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    t.teardown(() => { server.close().closeAllConnections() })
    t.notOk(await verifyChallenge(client, `https://127.0.0.1:${(server.address() as AddressInfo).port}`, body, 5_000))
  }
})

t.test('keeps the scheme that the cluster uses when the join is blocked for another reason', async t => {
  const { token } = await startStubServer(t, [[400, { reason: 'BadPeerAddress' }], [409, { reason: 'ClusterFull' }]])
  t.match(await findReachablePeerUrl(token, 'm2', undefined), /^http:/)
})

t.test('a proxy\'s error does not make the joiner choose another peer URL', async t => {
  const { token } = await startStubServer(t, [[502, '<html>Bad Gateway</html>'], [200, { verdict: 'admit' }]])
  t.match(await findReachablePeerUrl(token, 'm2', undefined), /^https:/)
})
