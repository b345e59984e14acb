import { Readable } from 'node:stream'
import type { InjectOptions } from 'fastify'
import t from 'tap'
import { createTestApp } from '../../../support/app.ts'
import { MEMBERS_PATH, sendJoin } from '../../support/requests.ts'

const PAUSE_PATH = '/v1beta1/admission/pause'
const CONTENT_TYPES = [undefined, 'application/json', 'application/x-www-form-urlencoded', 'text/plain', ';;;']
/** The ways in which HTTP can say that a request has no body. */
const EMPTY_BODIES: Readonly<Record<string, () => Pick<InjectOptions, 'headers' | 'payload'>>> = {
  'no length': () => ({}),
  'a length of 0': () => ({ headers: { 'content-length': '0' } }),
  'no chunks': () => ({ headers: { 'transfer-encoding': 'chunked' }, payload: Readable.from([]) })
}

function withType (type: string | undefined): Record<string, string> {
  return type === undefined ? {} : { 'content-type': type }
}

t.test('a request without a body works whatever its Content-Type', async t => {
  const { app, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  for (const type of CONTENT_TYPES) {
    for (const [framing, createBody] of Object.entries(EMPTY_BODIES)) {
      const send = async (method: 'PUT' | 'DELETE'): Promise<number> => {
        const body = createBody()
        const headers = { ...admin, ...withType(type), ...body.headers }
        return (await app.inject({ method, url: PAUSE_PATH, ...body, headers })).statusCode
      }
      t.same([await send('PUT'), await send('DELETE')], [200, 204], `${type}, ${framing}`)
    }
  }
})

t.test('a controller that always sends application/json can withdraw its learner', async t => {
  const { app, cluster, authorize } = await createTestApp(t)
  const headers = { ...await authorize(), 'content-type': 'application/json', 'prefer': 'wait=30' }
  const { memberId } = await sendJoin(app, 'a', headers)
  t.equal((await app.inject({ method: 'DELETE', url: `${MEMBERS_PATH}/${memberId}`, headers })).statusCode, 204)
  t.equal(cluster.members.length, 1)
})

t.test('a body is decoded as JSON, and never ignored, whatever its Content-Type', async t => {
  const { app, authorize } = await createTestApp(t)
  const admin = await authorize({ role: 'admin' })
  for (const type of CONTENT_TYPES) {
    const send = async (method: 'PUT' | 'DELETE', payload: string): Promise<unknown> =>
      (await app.inject({ method, url: PAUSE_PATH, headers: { ...admin, ...withType(type) }, payload })).json()
    t.has(await send('PUT', '{"reason": "upgrade"}'), { reason: 'upgrade' }, String(type))
    for (const payload of ['dryRun=All', '{"dryRun": ["All"]}', '{"__proto__": {}}']) {
      t.has(await send('DELETE', payload), { reason: 'BadRequest' }, `${type}, ${payload}`)
    }
  }
})

t.test('an unknown path is a 404, even if the body is not JSON', async t => {
  const { app, authorize } = await createTestApp(t)
  const headers = await authorize()
  t.equal((await app.inject({ method: 'POST', url: '/v1beta1/none', headers, payload: 'a=b' })).statusCode, 404)
})
