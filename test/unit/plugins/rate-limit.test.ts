import t from 'tap'
import { createTestApp } from '../../support/app.ts'
import { buildJoinRequest, UNKNOWN_TOKEN } from '../../support/requests.ts'

t.test('limits invalid tokens by address without affecting valid tokens', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  const statuses = new Set<number>()
  for (let guess = 0; guess < 100; guess++) {
    const { statusCode } = await app.inject({ url: '/v1beta1/ca', headers: UNKNOWN_TOKEN })
    statuses.add(statusCode)
  }
  t.same([...statuses], [401, 429])
  const limited = await app.inject({ url: '/nowhere', headers: UNKNOWN_TOKEN })
  t.match(limited, { statusCode: 429, headers: { 'retry-after': /^\d+$/ } })
  t.equal((await app.inject(buildJoinRequest('n', headers))).statusCode, 200)
  t.equal((await app.inject({ url: '/v1beta1/ca' })).statusCode, 401, 'requests without a token are not limited')
})
