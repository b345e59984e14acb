import t from 'tap'
import type { Problem } from '../../../src/http/problems.ts'
import { createTestApp } from '../../support/app.ts'
import { fakePeerUrl } from '../../support/views.ts'

const URL = '/v1beta1/etcd/members'
const sound = JSON.stringify({ node: 'n', peerAddress: fakePeerUrl('n') })

const WRONG_TOKEN = { authorization: 'Bearer abcdef.0123456789abcdef' }

interface Answer {
  readonly reason?: Problem['reason']
  readonly detail?: string
  readonly initialCluster?: readonly string[]
}

t.test('what is wrong with a request is said, and nothing is added', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const headers = await authorize()
  const from = (peerAddress: unknown, node: unknown = 'n'): string => JSON.stringify({ node, peerAddress })
  const former = JSON.stringify({ node: 'n', peerAddress: fakePeerUrl('n'), dataLost: 'yes' })
  const table: Record<string, readonly [payload: string, status: number, reason: string, detail: RegExp]> = {
    'no body': ['', 400, 'BadRequest', /empty/],
    'malformed JSON': ['{"node":', 400, 'BadRequest', /JSON/],
    'a list': ['[]', 400, 'BadRequest', /object/],
    'a missing field': ['{"node":"n"}', 400, 'BadRequest', /peerAddress/],
    'a number for a name': [from(fakePeerUrl('n'), 5), 400, 'BadRequest', /node must be string/],
    'an empty name': [from(fakePeerUrl('n'), ''), 400, 'BadRequest', /node cannot be empty/],
    'a name with =': [from(fakePeerUrl('n'), 'a=b'), 400, 'BadRequest', /"="/],
    'a name with a comma': [from(fakePeerUrl('n'), 'a,b'), 400, 'BadRequest', /","/],
    'a name with a line break': [from(fakePeerUrl('n'), 'a\nb'), 400, 'BadRequest', /control/],
    'a megabyte': [from(fakePeerUrl('n'), 'x'.repeat(1_000_000)), 413, 'PayloadTooLarge', /./],
    'no scheme': [from('n.example:2380'), 400, 'BadPeerAddress', /https:/],
    'no port': [from('https://n.example'), 400, 'BadPeerAddress', /port/],
    'a path': [from('https://n.example:2380/x'), 400, 'BadPeerAddress', /path/],
    'a user': [from('https://me@n.example:2380'), 400, 'BadPeerAddress', /me@n/],
    'IPv6 without brackets': [from('https://2001:db8::1:2380'), 400, 'BadPeerAddress', /brackets/],
    'another scheme than the cluster\'s': [from('http://n.example:2380'), 400, 'BadPeerAddress', /use https/],
    'loopback, into a cluster that is elsewhere': [from('https://127.0.0.1:2380'), 400, 'BadPeerAddress', /loopback/],
    'a former member that is none': [former, 400, 'BadRequest', /dataLost/]
  }
  for (const [what, [payload, status, reason, detail]] of Object.entries(table)) {
    const answer = await app.inject({ method: 'POST', url: URL, headers, payload })
    t.match(answer, {
      statusCode: status,
      headers: { 'content-type': /^application\/problem\+json/, 'x-request-id': /./ }
    }, what)
    t.match(answer.json<Answer>(), { reason, detail }, what)
  }
  t.same(world.changes, [])
})

t.test('any Content-Type will do, unknown fields are ignored, and the own entry comes back as it was sent', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const peerAddress = 'https://N.Example:2380'
  for (const type of [undefined, 'application/x-www-form-urlencoded', ';;;', 'text/plain; charset=latin1']) {
    const answer = await app.inject({
      method: 'POST',
      url: `/${URL}`,
      headers: { ...headers, ...type === undefined ? {} : { 'content-type': type } },
      payload: JSON.stringify({ node: 'n', peerAddress, zone: 'b' })
    })
    t.equal(answer.statusCode, 200, String(type))
    t.same(answer.json<Answer>().initialCluster, [`m1=${fakePeerUrl('m1')}`, `n=${peerAddress}`])
  }
})

t.test('a dry run says what would be, and changes nothing', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const headers = await authorize()
  const ask = async (payload: string) =>
    (await app.inject({ method: 'POST', url: `${URL}?dryRun=true`, headers, payload })).json<object>()
  t.match(await ask(sound.replace('}', ',"memberSecret":"0123456789abcdef"}')), { verdict: 'admit', ca: true })
  t.match(await ask(sound), { verdict: 'admit', ca: false }, 'without a secret or the CA\'s key it gets no certificate')
  t.same(world.changes, [])

  // Nobody says then what the joiner has to share with the members: it must not take that for "nothing".
  world.noQuorum = true
  await world.clock.advance(10_000)
  t.match(await ask(sound), { status: 503, reason: 'NoQuorum' })
})

t.test('a dry run tells a joiner that it was let in, though it has not heard so', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const payload = sound.replace('}', ',"memberSecret":"0123456789abcdef"}')
  await app.inject({ method: 'POST', url: URL, headers, payload })
  const answer = await app.inject({ method: 'POST', url: `${URL}?dryRun=true`, headers, payload })
  t.match(answer.json(), { verdict: 'resume' })
})

t.test('who asks without a good token is told so, and never that a store out of reach makes it a bad one', async t => {
  const { app, deps: world, tokens, authorize } = await createTestApp(t)
  const ask = async (headers: Record<string, string>): Promise<{ status: number, reason: string | undefined }> => {
    const answer = await app.inject({ method: 'POST', url: URL, headers, payload: sound })
    return { status: answer.statusCode, reason: answer.json<Answer>().reason }
  }
  t.same(await ask({}), { status: 401, reason: 'Unauthorized' })
  t.same(await ask(WRONG_TOKEN), { status: 401, reason: 'Unauthorized' })
  t.same(await ask(await authorize({ role: 'viewer' })), { status: 403, reason: 'WrongRole' })
  t.same(await ask(await authorize({ node: 'other' })), { status: 403, reason: 'WrongNode' })

  const revoked = await authorize()
  await tokens.revoke(revoked.authorization.slice(7, 13))
  t.same(await ask(revoked), { status: 401, reason: 'Unauthorized' })
  const expired = await authorize()
  const id = expired.authorization.slice(7, 13)
  world.store.expire(world.store.keys().find(({ key }) => key.endsWith(id))!.leaseId)
  t.same(await ask(expired), { status: 401, reason: 'Unauthorized' })

  world.store.injectFaults(() => ({ failure: { kind: 'ambiguous', message: 'no answer' } }))
  const unread = { authorization: 'Bearer zzzzzz.0123456789abcdef' }
  t.same(await ask(unread), { status: 503, reason: 'TokenStoreUnavailable' })
  world.store.injectFaults(undefined)
  t.same(world.changes, [])
})

t.test('a token for one use makes one member, however often that asks', async t => {
  const { app, deps: world, authorize } = await createTestApp(t)
  const headers = await authorize({ uses: 1 })
  const ask = async (node: string): Promise<number> => {
    const payload = JSON.stringify({ node, peerAddress: fakePeerUrl(node) })
    return (await app.inject({ method: 'POST', url: URL, headers, payload })).statusCode
  }
  t.same([await ask('a'), await ask('a')], [200, 200])
  world.members = world.members.map(member => ({ ...member, name: member.name || 'a', isLearner: false }))
  await world.clock.advance(2_000)
  t.equal(await ask('b'), 403)
})

t.test('guessing is limited by address, and a good token from the same address is served all the same', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const statuses = new Set<number>()
  for (let guess = 0; guess < 100; guess++) {
    const { statusCode } = await app.inject({ url: '/v1beta1/ca', headers: WRONG_TOKEN })
    statuses.add(statusCode)
  }
  t.same([...statuses], [401, 429])
  const limited = await app.inject({ url: '/nowhere', headers: WRONG_TOKEN })
  t.match(limited, { statusCode: 429, headers: { 'retry-after': /^\d+$/ } })
  t.equal((await app.inject({ method: 'POST', url: URL, headers, payload: sound })).statusCode, 200)
  t.equal((await app.inject({ url: '/v1beta1/ca' })).statusCode, 401, 'a probe without a token gets what it expects')
})

t.test('no secret reaches the log', async t => {
  const { app, authorize, log } = await createTestApp(t)
  const headers = await authorize()
  const { authorization } = headers
  await app.inject({ method: 'POST', url: `${URL}?token=${authorization.slice(7)}`, headers, payload: sound })
  await app.inject({ url: '/v1beta1/ca', headers })
  t.ok(log.length >= 2)
  t.notMatch(log.join(''), authorization.slice(14))
  t.match(log.join(''), authorization.slice(7, 13), 'its ID does')
})
