import t from 'tap'
import type { JoinToken } from '../../../../../src/api/tokens/join-token.ts'
import { RefusedError } from '../../../../../src/lib/errors.ts'
import { JoinError } from '../../../../../src/member/errors.ts'
import type { JoinEvent } from '../../../../../src/member/events.ts'
import { awaitGrant, updateSharedFlags } from '../../../../../src/member/join/phases/request-membership.ts'
import type { MembershipGrant } from '../../../../../src/member/join/phases/request-membership.ts'
import type { ServerPollOptions } from '../../../../../src/member/join/poll.ts'
import type { MemberFile } from '../../../../../src/member/state/member-file.ts'
import { createCa } from '../../../../../src/pki/certificates.ts'
import { startStubServer } from '../../../../support/joiner.ts'
import type { StubResponse } from '../../../../support/joiner.ts'

const GRANT = {
  memberId: 'ab',
  clusterId: 'cd',
  initialCluster: ['m1=https://m1:2380', 'm2=https://m2:2380'],
  ca: { cert: null, key: null }
}
const RETRY_NOW = { 'retry-after': '0' }

async function requestGrant (token: JoinToken, options: Partial<ServerPollOptions> = {}): Promise<MembershipGrant> {
  return awaitGrant(token, { node: 'm2', peerAddress: 'https://m2:2380' }, {
    deadlineMs: performance.now() + 60_000,
    signal: new AbortController().signal,
    onEvent: () => undefined,
    ...options
  })
}

t.test('retries after a transient error or an invalid grant', async t => {
  const cases: Record<string, StubResponse> = {
    '503 with Retry-After': [503, { reason: 'JoinInProgress', detail: 'b is joining' }, RETRY_NOW],
    '503 without Retry-After': [503, ''],
    '503 with a Retry-After date': [503, 'busy', { 'retry-after': new Date(0).toUTCString() }],
    'rate limit': [429, '', RETRY_NOW],
    'internal error': [500, 'boom', RETRY_NOW],
    'load balancer page': [200, '<html>maintenance</html>', { 'content-type': 'text/html' }],
    'invalid member ID': [200, { ...GRANT, memberId: '$(reboot)' }],
    'initial cluster without the joiner': [200, { ...GRANT, initialCluster: ['m1=https://m1:2380'] }]
  }
  await Promise.all(Object.entries(cases).map(async ([name, response]) => {
    const { token, requests } = await startStubServer(t, [response, [200, GRANT]])
    t.match(await requestGrant(token), { memberId: 'ab', clusterId: 'cd' }, name)
    t.equal(requests.length, 2, name)
  }))
})

t.test('reports the reason, queue position and estimate while waiting', async t => {
  const queued: StubResponse = [503, { reason: 'Queued', queue: { position: 2, estimatedWaitSeconds: 7 } }, RETRY_NOW]
  const { token } = await startStubServer(t, [queued, [502, 'Bad Gateway', RETRY_NOW], [200, GRANT]])
  const events: JoinEvent[] = []
  await requestGrant(token, { onEvent: event => { events.push(event) } })
  t.match(events, [{ reason: 'Queued', position: 2, estimatedWaitMs: 7_000 }, { reason: 'UnexpectedResponse' }])
})

t.test('gives up only for the reasons that the caller names', async t => {
  const queued: StubResponse = [503, { reason: 'Queued' }, RETRY_NOW]
  const { token } = await startStubServer(t, [queued, [503, { reason: 'NoQuorum' }, RETRY_NOW], [200, GRANT]])
  await t.rejects(requestGrant(token, { giveUpOn: new Set(['NoQuorum']) }), { code: 'NoQuorum' })
})

t.test('fails immediately on a refusal, with the server\'s reason and a one-line message', async t => {
  const cases: ReadonlyArray<readonly [response: StubResponse, code: string, message: RegExp]> = [
    [[400, { reason: 'BadPeerAddress', detail: 'loopback' }], 'BadPeerAddress', /^BadPeerAddress: loopback$/],
    [[401, 'go away'], 'Refused', /401: go away\. Create a new token, such as with `lockkeeper token create`$/],
    [[403, { reason: 'TokenExhausted', detail: 'no uses left' }], 'TokenExhausted', /^TokenExhausted: no uses left$/],
    [[404, '404 page not found\n'], 'Refused', /not found\. Check that .* leads to Lockkeeper/],
    [[409, { reason: 'NameInUse', detail: 'm2\n\u001b[31mexists' }], 'NameInUse', /^NameInUse: m2 \[31mexists$/]
  ]
  for (const [response, code, message] of cases) {
    const { token, requests } = await startStubServer(t, [response])
    await t.rejects(requestGrant(token), { name: RefusedError.name, code, message }, code)
    t.equal(requests.length, 1, code)
  }
})

t.test('does not follow redirects', async t => {
  const { token, requests } = await startStubServer(t, [[302, '', { location: 'https://other.example' }]])
  await t.rejects(requestGrant(token), { name: JoinError.name, code: 'ServerRedirected' })
  t.equal(requests.length, 1)
})

t.test('does not send the token to a server with a different CA', async t => {
  const { token, requests } = await startStubServer(t, [[200, GRANT]])
  await t.rejects(requestGrant({ ...token, ca: (await createCa('other')).cert }), { code: 'ServerUntrusted' })
  t.same(requests, [])
})

t.test('times out if the server stays unreachable', async t => {
  const { token } = await startStubServer(t, [])
  const request = requestGrant({ ...token, server: 'https://127.0.0.1:1' }, { deadlineMs: performance.now() + 1_000 })
  await t.rejects(request, { code: 'Timeout', message: /127\.0\.0\.1:1 .*ECONNREFUSED/ })
})

t.test('the flags of the grant replace those from before the wait', async t => {
  const before = { 'quota-backend-bytes': '2000000' }
  const granted = { 'quota-backend-bytes': '8000000' }
  const update = (member: Partial<MemberFile>, settings: object): unknown =>
    updateSharedFlags({ member: member as MemberFile, cache: { settings, servers: [] } }, granted)
  const result = (inheritedFlags: unknown, settings: object): object =>
    ({ inheritedFlags, cache: { settings, servers: [] } })
  t.strictSame(update({ inheritedFlags: before }, {}), result(granted, {}), 'inherited from a member')
  t.strictSame(update({ inheritedFlags: before }, before), result(before, granted), 'a cluster setting')
  t.strictSame(update({ standalone: true }, {}), result(undefined, granted), 'a standalone cluster')
})
