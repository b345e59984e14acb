import t from 'tap'
import { Problem } from '../../../src/plugins/problems.ts'
import { createTestApp } from '../../support/app.ts'
import { MEMBERS_PATH } from '../../support/requests.ts'

t.test('checks the path, then the method, then the token, as k0s does', async t => {
  const { app } = await createTestApp(t)
  t.equal((await app.inject({ url: '/nothing' })).statusCode, 404)
  t.match(await app.inject({ method: 'PUT', url: MEMBERS_PATH }), { statusCode: 405, headers: { allow: /POST/ } })
  t.match(await app.inject({ url: '/v1beta1/ca', headers: { accept: 'application/json' } }), {
    statusCode: 401,
    body: 'go away',
    headers: { 'content-type': /^text\/plain/, 'www-authenticate': 'Bearer' }
  })
  t.equal((await app.inject({ url: '/%zz' })).statusCode, 400)
})

t.test('sends plain text to k0s clients and problem+json to other clients', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const negotiate = async (accept: string): Promise<string | undefined> =>
    (await app.inject({ url: '/v1beta1/ca', headers: { ...headers, accept } })).headers['content-type']?.toString()
  t.match(await negotiate('application/json'), /^text\/plain/)
  for (const accept of ['*/*', 'application/*', 'application/problem+json']) {
    t.match(await negotiate(accept), /^application\/problem\+json/)
  }
})

t.test('a problem has no stack trace, but later errors do', async t => {
  t.notMatch(new Problem('QueueFull', 'full').stack, /\n\s+at /)
  t.match(new Error('unexpected').stack, /\n\s+at /)
})

t.test('a 401 tells an unknown token from a former member and from a join token', async t => {
  const { app } = await createTestApp(t)
  const cases = { 'abcdef.0123456789abcdef': /revoked/, [`1f.${'a'.repeat(32)}`]: /evicted/, 'H4sIAAAA': /--format/ }
  for (const [bearer, detail] of Object.entries(cases)) {
    const response = await app.inject({ url: MEMBERS_PATH, headers: { authorization: `Bearer ${bearer}` } })
    t.match(response.json(), { status: 401, detail })
  }
})

t.test('sends a reason code to every client that accepts it, even if it also names plain text', async t => {
  const { app } = await createTestApp(t)
  const response = await app.inject({ url: MEMBERS_PATH, headers: { accept: 'application/json, text/plain, */*' } })
  t.match(response.json(), { reason: 'Unauthorized' })
})
