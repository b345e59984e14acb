import t from 'tap'
import { Problem } from '../../../../src/api/plugins/problems.ts'
import { createTestApp } from '../../../support/app.ts'
import { K0S_HEADERS } from '../../../support/k0s-headers.ts'
import { MEMBERS_PATH } from '../../support/requests.ts'

t.test('checks the path, then the method, then the token, as k0s does', async t => {
  const { app } = await createTestApp(t)
  t.equal((await app.inject({ url: '/nothing' })).statusCode, 404)
  t.match(await app.inject({ method: 'PUT', url: MEMBERS_PATH }), { statusCode: 405, headers: { allow: /POST/ } })
  t.match(await app.inject({ url: '/v1beta1/ca', headers: K0S_HEADERS }), {
    statusCode: 401,
    body: 'go away',
    headers: { 'content-type': /^text\/plain/, 'www-authenticate': 'Bearer' }
  })
  t.equal((await app.inject({ url: '/%zz' })).statusCode, 400)
})

t.test('sends problem+json to every client but a Kubernetes client, whatever it accepts', async t => {
  const { app } = await createTestApp(t)
  for (const accept of ['application/json', 'text/plain', '*/*']) {
    for (const userAgent of ['OpenAPI-Generator/1.0.0/go', 'Go-http-client/1.1', 'my-kubernetes/1.0', undefined]) {
      const response = await app.inject({ url: MEMBERS_PATH, headers: { accept, 'user-agent': userAgent } })
      t.match(response.headers['content-type'], 'application/problem+json', `${accept}, ${userAgent}`)
    }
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
