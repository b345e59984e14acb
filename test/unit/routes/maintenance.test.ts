import t from 'tap'
import { formatMemberToken } from '../../../src/api/tokens/member-secret.ts'
import { hexId, memberIdFromHex } from '../../../src/lib/etcd.ts'
import { createTestApp } from '../../support/app.ts'
import { markStarted } from '../../support/fake-cluster.ts'
import { fakeSecret, MEMBERS_PATH, sendJoin } from '../support/requests.ts'
import { voter } from '../../support/views.ts'

type Method = 'GET' | 'PUT' | 'DELETE'

t.test('a member secret reads its own member, and begins and ends its own turn', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  const { memberId } = await sendJoin(app, 'a', await authorize(), { memberSecret: fakeSecret('a') })
  const self = { authorization: `Bearer ${formatMemberToken(memberId, fakeSecret('a'))}` }
  const other = hexId(cluster.members[0]!.id)
  async function send (method: Method, path: string, caller = self, payload?: object): Promise<object> {
    const url = `${MEMBERS_PATH}/${path}`
    const headers = { ...caller, prefer: 'wait=30' }
    const response = await app.inject({ method, url, headers, ...payload && { payload } })
    return { code: response.statusCode, ...response.body === '' ? {} : response.json<object>() }
  }
  const turn = `${memberId}/maintenance`

  t.has(await send('GET', memberId), { code: 200, role: 'learner' })
  markStarted(cluster, memberIdFromHex(memberId)!, 'a')
  await cluster.clock.advance(2_000)
  t.has(await send('GET', memberId), { code: 200, role: 'voter' })
  t.has(await send('PUT', turn), { code: 409, reason: 'OutageNotAccepted' })
  t.has(await send('PUT', turn, self, { allowOutage: true }), { code: 403 })
  for (const id of [other, '1']) {
    t.has(await send('GET', id), { code: 403 })
    t.has(await send('PUT', `${id}/maintenance`), { code: 403 })
    t.has(await send('DELETE', `${id}/maintenance`), { code: 403 })
  }

  cluster.members.push(voter('m3'))
  t.has(await send('PUT', turn, self, { reason: 'kernel' }), { code: 200, user: 'member a', reason: 'kernel' })
  t.has(await send('DELETE', `${turn}?force=true`), { code: 403 })
  t.has(await send('DELETE', turn), { code: 204 })
  t.has(await send('PUT', turn, admin), { code: 200 })
  t.has(await send('DELETE', turn), { code: 409, reason: 'TurnNotOwned' }, 'an operator\'s turn outlasts its reboots')
})
