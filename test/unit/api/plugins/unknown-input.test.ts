import t from 'tap'
import { formatMemberToken } from '../../../../src/api/tokens/member-secret.ts'
import { hexId } from '../../../../src/lib/etcd.ts'
import { createTestApp } from '../../../support/app.ts'
import { WITH_FENCE_ROUTES } from '../../../support/openapi.ts'
import { buildJoinRequest, MEMBERS_PATH, sendJoin } from '../../support/requests.ts'
import { voter } from '../../../support/views.ts'

type Paths = Record<string, Record<string, { description?: string }>>

const SECRET = 's'.repeat(32)

t.test('every route that changes something names an unknown query parameter', async t => {
  const { app, authorize } = await createTestApp(t, {}, WITH_FENCE_ROUTES)
  const controller = await authorize()
  const { memberId } = await sendJoin(app, 'a', controller, { memberSecret: SECRET })
  const headersByRole: Record<string, Record<string, string>> = {
    controller,
    admin: await authorize({ role: 'admin' }),
    member: { authorization: `Bearer ${formatMemberToken(memberId, SECRET)}` }
  }
  const { paths } = (await app.inject('/openapi.json')).json<{ paths: Paths }>()
  for (const [path, operations] of Object.entries(paths)) {
    for (const [method, { description = '' }] of Object.entries(operations)) {
      if (method === 'get') continue
      const headers = headersByRole[/role (\w+)/.exec(description)?.[1] ?? ''] ?? {}
      const url = `${path.replace('{id}', memberId)}?dryRun=true`
      const response = await app.inject({ method: method as 'post', url, headers, payload: {} })
      t.has(response.json(), { status: 400, detail: 'unknown query parameter: dryRun' }, `${method} ${path}`)
    }
  }
})

t.test('a join adds no member for any spelling of a dry run, but tolerates client-go\'s timeout', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const request = buildJoinRequest('a', await authorize())
  const join = async (query: string) => (await app.inject({ ...request, url: `${MEMBERS_PATH}?${query}` })).statusCode
  for (const query of ['dry_run=true', 'dry-run', 'constructor=1', `${'timeout=1s&'.repeat(100)}dryRun=All`]) {
    t.equal(await join(query), 400, query.slice(-20))
  }
  t.same(cluster.changes, [])
  t.equal(await join('timeout=10s'), 200)
})

t.test('a removal or a pause does not ignore a dry run in its body', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  cluster.members.push(voter('m2'), voter('m3'))
  await cluster.clock.advance(10_000)
  const headers = await authorize({ role: 'admin' })
  const payload = { dryRun: ['All'] }
  const url = `${MEMBERS_PATH}/${hexId(voter('m3').id)}`
  t.equal((await app.inject({ method: 'DELETE', url, headers, payload })).statusCode, 400)
  t.equal((await app.inject({ method: 'PUT', url: '/v1beta1/admission/pause', headers, payload })).statusCode, 400)
  t.same(cluster.changes, [])
  t.equal((await app.inject({ method: 'DELETE', url, headers })).statusCode, 204)
})

t.test('a route that only reads ignores unknown query parameters', async t => {
  const { app } = await createTestApp(t)
  t.equal((await app.inject('/readyz?cache=1')).statusCode, 200)
})
