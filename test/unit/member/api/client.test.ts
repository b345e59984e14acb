import { once } from 'node:events'
import { createServer } from 'node:net'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { hostAddresses } from '../../../../src/lib/net.ts'
import { describeResponse, parseRetryAfterMs, postDryRun } from '../../../../src/member/api/client.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { freeUrl } from '../../../support/free-url.ts'
import { startStubServer } from '../../../support/joiner.ts'
import { mockSource } from '../../support/mock-source.ts'

const PARAMS = { node: 'm2', peerAddress: 'https://m2:2380' }
const { signal } = new AbortController()

t.test('parses Retry-After as seconds or as a date', async t => {
  t.equal(parseRetryAfterMs('7'), 7_000)
  t.equal(parseRetryAfterMs(new Date(5_000).toUTCString(), 1_000), 4_000)
  t.equal(parseRetryAfterMs('soon'), undefined)
  t.equal(parseRetryAfterMs(undefined), undefined)
})

t.test('accepts the unknown fields, verdicts and reasons of a newer server', async t => {
  const sent = { verdict: 'new', reason: 'New', added: 1, etcd: { flags: { b: '2' }, added: 1 } }
  const { token } = await startStubServer(t, [[200, sent]])
  const { body, problem } = await postDryRun(token, PARAMS, signal)
  t.strictSame(body, sent)
  t.equal(problem.reason, 'New')
})

t.test('describes a response by its detail, its title or its plain text', async t => {
  for (const [body, expected] of [
    [{ reason: 'NoQuorum', title: 'title', detail: 'detail' }, 'NoQuorum: detail'],
    [{ title: 'title' }, 'server returned HTTP 502: title'],
    ['Bad\r\nGateway', 'server returned HTTP 502: Bad Gateway'],
    [{ detail: 5 }, 'server returned HTTP 502: no details']
  ] as const) {
    const { token } = await startStubServer(t, [[502, body]])
    t.equal(describeResponse(await postDryRun(token, PARAMS, signal)), expected)
  }
})

t.test('fails over from a server that is down, hangs or has lost quorum, and then prefers the working one', async t => {
  const hanging = createServer(socket => { t.teardown(() => socket.destroy()) }).listen(0, '127.0.0.1')
  await once(hanging, 'listening')
  t.teardown(() => hanging.close())
  const partitioned = await startStubServer(t, [[503, { reason: 'NoQuorum' }]])
  const working = await startStubServer(t, [[200, { verdict: 'admit' }], [200, { verdict: 'resume' }]])
  const hangingUrl = `https://127.0.0.1:${(hanging.address() as AddressInfo).port}`
  const fallbackServers = [hangingUrl, partitioned.token.server, working.token.server]
  const token = { ...working.token, server: await freeUrl('https'), fallbackServers }

  t.equal((await postDryRun(token, PARAMS, signal)).body.verdict, 'admit')
  t.equal((await postDryRun(token, PARAMS, signal)).body.verdict, 'resume')
  t.equal(partitioned.requests.length, 1)
})

t.test('tries the other addresses of a name whose first server has lost quorum', async t => {
  const client = await mockSource<{ postDryRun: typeof postDryRun }>(t, 'member/api/client.ts', {
    'lib/dns.ts': { resolveHost: async () => ['127.0.0.1', '127.0.0.2', '127.0.0.3'] }
  })
  const noQuorum = [503, { reason: 'NoQuorum' }] as const
  const fenced = await startStubServer(t, [noQuorum, noQuorum])
  const port = Number(new URL(fenced.token.server).port)
  await startStubServer(t, [[200, { verdict: 'admit' }], [502, 'Bad Gateway']], { host: '127.0.0.3', port })
  const token = { ...fenced.token, server: `https://localhost:${port}` }

  t.equal((await client.postDryRun(token, PARAMS, signal)).body.verdict, 'admit')
  t.equal((await client.postDryRun(token, PARAMS, signal)).problem.reason, 'NoQuorum', 'or reports the first response')
  t.equal(fenced.requests.length, 2)
})

t.test('does not fail over after a refusal, or a wait that applies to the whole cluster', async t => {
  for (const [status, reason] of [[401, 'Unauthorized'], [503, 'JoinInProgress']] as const) {
    const { token } = await startStubServer(t, [[status, { reason }]])
    const fallback = await startStubServer(t, [])
    const response = await postDryRun({ ...token, fallbackServers: [fallback.token.server] }, PARAMS, signal)
    t.equal(response.problem.reason, reason)
    t.same(fallback.requests, [])
  }
})

t.test('reports an untrusted server as permanent only if no other server could become available', async t => {
  const { token, requests } = await startStubServer(t, [])
  const untrusting = { ...token, ca: (await createCa('other')).cert }
  await t.rejects(postDryRun(untrusting, PARAMS, signal), { code: 'ServerUntrusted' })
  await t.rejects(postDryRun({ ...untrusting, fallbackServers: [await freeUrl('https')] }, PARAMS, signal),
    { code: 'ServerUnreachable', message: /does not match the join token.*ECONNREFUSED/ })
  t.same(requests, [], 'the token is never sent to an untrusted server')
})

const ownAddress = hostAddresses().find(address => !address.includes(':'))

t.test('notices that the server\'s address is also its own', { skip: ownAddress === undefined }, async t => {
  const { token } = await startStubServer(t, [])
  await t.rejects(postDryRun({ ...token, server: `https://${ownAddress}:1` }, PARAMS, signal),
    { code: 'ServerUnreachable', message: /ECONNREFUSED.*dialed itself.*--peer-url/ })
  await t.rejects(postDryRun({ ...token, server: 'https://127.0.0.1:1' }, PARAMS, signal),
    { code: 'ServerUnreachable', message: /port is correct$/ })
})

t.test('fails over from a server that rate-limits the request', async t => {
  const { token } = await startStubServer(t, [[429, { reason: 'TooManyRequests' }]])
  const fallback = await startStubServer(t, [[200, { verdict: 'admit' }]])
  t.equal((await postDryRun({ ...token, fallbackServers: [fallback.token.server] }, PARAMS, signal)).status, 200)
})

t.test('fails over from a server that did not receive the request in time', async t => {
  const { token } = await startStubServer(t, [[408, '']])
  const fallback = await startStubServer(t, [[200, { verdict: 'admit' }]])
  t.equal((await postDryRun({ ...token, fallbackServers: [fallback.token.server] }, PARAMS, signal)).status, 200)
})

t.test('explains a port that does not serve HTTPS', async t => {
  const plain = createServer(socket => socket.resume().end('HTTP/1.1 400 Bad Request\r\n\r\n')).listen(0, '127.0.0.1')
  await once(plain, 'listening')
  t.teardown(() => { plain.close() })
  const { token } = await startStubServer(t, [])
  const server = `https://127.0.0.1:${(plain.address() as AddressInfo).port}`
  await t.rejects(postDryRun({ ...token, server }, PARAMS, signal), { code: 'ServerUnreachable', message: /HTTPS$/ })
})
