import t from 'tap'
import type { JoinResponse, ProblemDetails } from '../../../src/api/schemas/schemas.ts'
import { createTestApp } from '../../support/app.ts'
import { fakeSecret, MEMBERS_PATH, splitToken, UNKNOWN_TOKEN } from '../support/requests.ts'
import { fakePeerUrl } from '../../support/views.ts'

const VALID_BODY = JSON.stringify({ node: 'n', peerAddress: fakePeerUrl('n') })
const BODY_WITH_SECRET = JSON.stringify({ node: 'n', peerAddress: fakePeerUrl('n'), memberSecret: fakeSecret('n') })

t.test('rejects malformed requests without changing the cluster', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const headers = await authorize()
  const body = (peerAddress: unknown, node: unknown = 'n'): string => JSON.stringify({ node, peerAddress })
  const invalidDataLost = JSON.stringify({ node: 'n', peerAddress: fakePeerUrl('n'), dataLost: 'yes' })
  const longSecret = JSON.stringify({ node: 'n', peerAddress: fakePeerUrl('n'), memberSecret: 'a'.repeat(64) })
  const cases: Record<string, readonly [payload: string, status: number, reason: string, detail: RegExp]> = {
    'no body': ['', 400, 'BadRequest', /body must be object/],
    'malformed JSON': ['{"node":', 400, 'BadRequest', /JSON/],
    'an array': ['[]', 400, 'BadRequest', /object/],
    'a missing field': ['{"node":"n"}', 400, 'BadRequest', /peerAddress/],
    'a numeric name': [body(fakePeerUrl('n'), 5), 400, 'BadRequest', /node must be string/],
    'an empty name': [body(fakePeerUrl('n'), ''), 400, 'BadRequest', /node.* empty/],
    'a name with =': [body(fakePeerUrl('n'), 'a=b'), 400, 'BadRequest', /"="/],
    'a name with a comma': [body(fakePeerUrl('n'), 'a,b'), 400, 'BadRequest', /","/],
    'a name with a line break': [body(fakePeerUrl('n'), 'a\nb'), 400, 'BadRequest', /control/],
    'a 1 MB body': [body(fakePeerUrl('n'), 'x'.repeat(1_000_000)), 413, 'PayloadTooLarge', /./],
    'no scheme': [body('n.example:2380'), 400, 'BadPeerAddress', /https:/],
    'no port': [body('https://n.example'), 400, 'BadPeerAddress', /port/],
    'a path': [body('https://n.example:2380/x'), 400, 'BadPeerAddress', /path/],
    'a user name': [body('https://me@n.example:2380'), 400, 'BadPeerAddress', /me@n/],
    'IPv6 without brackets': [body('https://2001:db8::1:2380'), 400, 'BadPeerAddress', /brackets/],
    'http in an https cluster': [body('http://n.example:2380'), 400, 'BadPeerAddress', /use https/],
    'loopback in a remote cluster': [body('https://127.0.0.1:2380'), 400, 'BadPeerAddress', /loopback/],
    'a secret that could not authenticate the member': [longSecret, 400, 'BadRequest', /memberSecret/],
    'an invalid member ID in dataLost': [invalidDataLost, 400, 'BadRequest', /dataLost/]
  }
  for (const [name, [payload, status, reason, detail]] of Object.entries(cases)) {
    const response = await app.inject({ method: 'POST', url: MEMBERS_PATH, headers, payload })
    t.match(response, {
      statusCode: status,
      headers: { 'content-type': /^application\/problem\+json/, 'x-request-id': /./ }
    }, name)
    t.match(response.json<ProblemDetails>(), { reason, detail }, name)
  }
  t.same(cluster.changes, [])
})

t.test('reads the flags of an attached cluster while it adds the member, and not afterward', async t => {
  const changesAtRead: string[][] = []
  const { app, cluster, authorize } = await createTestApp(t, {}, {
    cluster: {
      async completeEtcdSettings () {
        changesAtRead.push([...cluster.changes])
        return { flags: { 'max-txn-ops': '1024' }, unknownFlags: [] }
      }
    }
  })
  const headers = await authorize()
  const response = await app.inject({ method: 'POST', url: MEMBERS_PATH, headers, payload: VALID_BODY })
  t.same(response.json<JoinResponse>().etcdFlags, { 'max-txn-ops': '1024' })
  t.same(changesAtRead, [[]])
})

t.test('accepts any Content-Type, ignores unknown fields, and echoes the peer address verbatim', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const peerAddress = 'https://N.Example:2380'
  for (const type of [undefined, 'application/x-www-form-urlencoded', ';;;', 'text/plain; charset=latin1']) {
    const response = await app.inject({
      method: 'POST',
      // The leading double slash must be accepted too.
      url: `/${MEMBERS_PATH}`,
      headers: { ...headers, ...type === undefined ? {} : { 'content-type': type } },
      payload: JSON.stringify({ node: 'n', peerAddress, zone: 'b' })
    })
    t.equal(response.statusCode, 200, String(type))
    t.same(response.json<JoinResponse>().initialCluster, [`m1=${fakePeerUrl('m1')}`, `n=${peerAddress}`])
  }
})

t.test('a dry run returns the verdict without changing the cluster', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const headers = await authorize()
  const post = async (payload: string) =>
    (await app.inject({ method: 'POST', url: `${MEMBERS_PATH}/dry-run`, headers, payload })).json<object>()
  t.match(await post(BODY_WITH_SECRET), { verdict: 'admit', canObtainCertificate: true })
  t.match(await post(VALID_BODY), { verdict: 'admit', canObtainCertificate: false }, 'without a secret or CA key')
  t.same(cluster.changes, [])

  // Without quorum the cluster's settings are unknown, so a 200 would let the preflight checks pass vacuously.
  cluster.noQuorum = true
  await cluster.clock.advance(10_000)
  t.match(await post(VALID_BODY), { status: 503, reason: 'NoQuorum' })
})

t.test('a dry run returns "resume" for a joiner that was already admitted', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const payload = BODY_WITH_SECRET
  await app.inject({ method: 'POST', url: MEMBERS_PATH, headers, payload })
  const response = await app.inject({ method: 'POST', url: `${MEMBERS_PATH}/dry-run`, headers, payload })
  t.match(response.json(), { verdict: 'resume' })
})

t.test('returns 401 or 403 for an unusable token, but 503 if the token store is unavailable', async t => {
  const { app, cluster, tokens, authorize } = await createTestApp(t)
  const post = async (headers: Record<string, string>): Promise<{ status: number, reason: string | undefined }> => {
    const response = await app.inject({ method: 'POST', url: MEMBERS_PATH, headers, payload: VALID_BODY })
    return { status: response.statusCode, reason: response.json<ProblemDetails>().reason }
  }
  t.same(await post({}), { status: 401, reason: 'Unauthorized' })
  t.same(await post(UNKNOWN_TOKEN), { status: 401, reason: 'Unauthorized' })
  t.same(await post(await authorize({ role: 'viewer' })), { status: 403, reason: 'WrongRole' })
  t.same(await post(await authorize({ node: 'other' })), { status: 403, reason: 'WrongNode' })

  const revoked = await authorize()
  await tokens.revoke(splitToken(revoked).id)
  t.same(await post(revoked), { status: 401, reason: 'Unauthorized' })
  const expired = await authorize()
  const { id } = splitToken(expired)
  cluster.store.expire(cluster.store.keys().find(({ key }) => key.endsWith(id))!.leaseId)
  t.same(await post(expired), { status: 401, reason: 'Unauthorized' })

  cluster.store.injectFaults(() => ({ failure: { kind: 'ambiguous', message: 'timed out' } }))
  const uncached = { authorization: 'Bearer zzzzzz.0123456789abcdef' }
  t.same(await post(uncached), { status: 503, reason: 'TokenStoreUnavailable' })
  cluster.store.injectFaults(undefined)
  t.same(cluster.changes, [])
})

t.test('the log tells a dry run from an admission', async t => {
  const { app, authorize, log } = await createTestApp(t)
  const headers = await authorize()
  for (const suffix of ['/dry-run', '']) {
    await app.inject({ method: 'POST', url: MEMBERS_PATH + suffix, headers, payload: VALID_BODY })
  }
  const records = log.map(line => JSON.parse(line) as { path?: string }).filter(({ path }) => path !== undefined)
  const { node } = JSON.parse(VALID_BODY) as { node: string }
  t.has(records, [{ status: 200, node, path: `${MEMBERS_PATH}/dry-run` }, { status: 200, node, path: MEMBERS_PATH }])
})
