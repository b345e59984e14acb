import t from 'tap'
import { describeResponse, parseRetryAfterMs, postDryRun } from '../../../src/api/client.ts'
import { startStubServer } from '../../support/joiner.ts'

const PARAMS = { node: 'm2', peerAddress: 'https://m2:2380' }
const { signal } = new AbortController()

t.test('parses Retry-After as seconds or as a date', async t => {
  t.equal(parseRetryAfterMs('7'), 7_000)
  t.equal(parseRetryAfterMs(new Date(5_000).toUTCString(), 1_000), 4_000)
  t.equal(parseRetryAfterMs('soon'), undefined)
  t.equal(parseRetryAfterMs(undefined), undefined)
})

t.test('drops mistyped fields and keeps the rest, including unknown enum values', async t => {
  const etcd = { versions: 3, quotaBytes: '1 --force-new-cluster', heartbeatMs: 100 }
  const { token } = await startStubServer(t, [[200, { verdict: 'new', reason: 'New', queue: null, ca: 0, etcd }]])
  const { body, problem } = await postDryRun(token, PARAMS, signal)
  t.strictSame(JSON.parse(JSON.stringify(body)), { verdict: 'new', etcd: { heartbeatMs: 100 } })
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
