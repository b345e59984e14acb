import t from 'tap'
import { createTestApp } from '../../../support/app.ts'
import { buildJoinRequest, WITH_CLUSTER_CA } from '../../support/requests.ts'

t.test('sets the security headers on pages, API responses and errors', async t => {
  const { app, authorize } = await createTestApp(t, WITH_CLUSTER_CA)
  const headers = await authorize()
  const pages = ['/', '/docs/', '/docs/swagger-ui.css']
  const urls = [...pages, '/openapi.json', '/v1beta1/ca', '/v1beta1/tokens', '/livez', '/nothing', '/%zz']
  const responses = urls.map(async url => [url, await app.inject({ url, headers })] as const)
  responses.push(app.inject(buildJoinRequest('m2', headers)).then(response => ['a join', response]))
  for (const [url, response] of await Promise.all(responses)) {
    t.match(response.headers, {
      'cache-control': 'no-store',
      'content-security-policy': /^default-src 'none'.*frame-ancestors 'none'/,
      'referrer-policy': 'no-referrer',
      'x-content-type-options': 'nosniff'
    }, url)
  }
})
