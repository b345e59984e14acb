/** Watches and operates `lockkeeper/fastify`, against real etcd. */
import { readFileSync } from 'node:fs'
import fastify from 'fastify'
import type { FastifyInstance, InjectOptions } from 'fastify'
import { openMetricsContentType, Registry } from 'prom-client'
import type { OpenMetricsContentType } from 'prom-client'
import t from 'tap'
import type { JoinResponse } from '../../src/api/schemas/schemas.ts'
import { joinApi } from '../../src/fastify.ts'
import type { JoinApiEvent } from '../../src/fastify.ts'
import { awaitReady, buildJoin, CONTROLLER, embed, MEMBERS } from '../support/embedded.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { PREFIX } from '../support/foreign-app.ts'
import { freeUrl } from '../support/free-url.ts'
import { until } from '../support/until.ts'

const ALERTS = readFileSync(new URL('../../deploy/helm/lockkeeper/files/alerts.yml', import.meta.url), 'utf8')
/** These describe what only `lockkeeper serve` or `run` does. */
const SERVER_METRIC = /^lockkeeper_(split_brain|backup_|k0s_|external_url_)/
const authenticate = () => CONTROLLER

async function admit (app: FastifyInstance, join: InjectOptions): Promise<JoinResponse> {
  return until('the joiner is admitted', async () => {
    const response = await app.inject(join)
    return response.statusCode === 200 && response.json<JoinResponse>()
  })
}

t.test('reports each change, to a listener that fails, and in the metrics', async t => {
  const { endpoints } = await startCluster(t)
  const events: JoinApiEvent[] = []
  const metrics = new Registry()
  const { app, log } = await embed(t, {
    etcd: { endpoints },
    metrics,
    authenticate: ({ method }) => method === 'DELETE' ? { id: 7, role: 'admin' } : CONTROLLER,
    onEvent (event) {
      events.push(event)
      if (event.type === 'admitted') throw new Error('thrown')
      return event.type === 'promoted' ? new Promise(() => undefined) : Promise.reject(new Error('rejected'))
    }
  })
  const abandoned = await admit(app, await buildJoin('a'))
  t.match(await app.lockkeeper.members().then(members => members.find(({ id }) => id === abandoned.memberId)),
    { name: 'a', role: 'learner', health: 'unstarted' })
  await app.lockkeeper.remove('a')

  const peerUrl = await freeUrl()
  const { memberId, initialCluster } = await admit(app, await buildJoin('b', { peerAddress: peerUrl }))
  await startMember(t, { name: 'b', peerUrl, initialCluster, state: 'existing' })
  await until('b is promoted', () => events.length === 4)
  t.match(await metrics.metrics(), 'lockkeeper_members{role="voter",health="healthy"}')
  const removal = { method: 'DELETE', url: `${MEMBERS}/${memberId}`, headers: { prefer: 'wait=60' } } as const
  t.match(await app.inject(removal), { statusCode: 204 })

  const a = { id: abandoned.memberId, name: 'a', peerUrl: events[0]?.member.peerUrl }
  const b = { id: memberId, name: 'b', peerUrl }
  t.strictSame(events, [
    { type: 'admitted', member: a, caller: { id: 'alice' }, detail: undefined },
    { type: 'evicted', member: a, caller: { id: 'alice' }, detail: 'requested by the application' },
    { type: 'admitted', member: b, caller: { id: 'alice' }, detail: undefined },
    { type: 'promoted', member: b, caller: { id: 'alice' }, detail: undefined },
    { type: 'removed', member: b, caller: { id: '7' }, detail: 'requested with token app:7' }
  ])
  t.equal(log.filter(line => line.includes('onEvent failed')).length, 4)
  const scrape = await metrics.metrics()
  for (const step of ['evicted', 'promoted', 'removed']) {
    t.match(scrape, `lockkeeper_join_steps_total{step="${step}"} 1`)
  }
  t.match(scrape, 'lockkeeper_join_request_duration_seconds_count{outcome="admitted"} 2')
  const alerted = ALERTS.match(/lockkeeper_\w+/g)?.filter(name => !SERVER_METRIC.test(name)) ?? []
  t.ok(alerted.includes('lockkeeper_ready'))
  t.same(alerted.filter(name => !scrape.includes(`# TYPE ${name} `)), [], 'it has the metrics of the alerts')
  t.same(metrics.getMetricsAsArray().filter(({ name }) => !name.startsWith('lockkeeper_')), [])
})

t.test('reports a voter that another client has removed', async t => {
  const { endpoints } = await startCluster(t)
  const events: JoinApiEvent[] = []
  const { app } = await embed(t, { etcd: { endpoints }, authenticate, onEvent: event => events.push(event) })
  const peerUrl = await freeUrl()
  const { memberId, initialCluster } = await admit(app, await buildJoin('b', { peerAddress: peerUrl }))
  await startMember(t, { name: 'b', peerUrl, initialCluster, state: 'existing' })
  await until('b is promoted', () => events.length === 2)

  const { app: other } = await embed(t, { etcd: { endpoints } })
  await awaitReady(other)
  await other.lockkeeper.remove('b')
  await until('the removal is reported', () => events.length > 2)
  t.match(events.slice(2), { length: 1, 0: { type: 'removed', member: { id: memberId, name: 'b', peerUrl } } })
})

t.test('with a cluster of one member', async t => {
  const { endpoints } = await startCluster(t)
  const etcd = { endpoints }
  const dryRun = await buildJoin('a', {}, `${MEMBERS}/dry-run`)

  await t.test('the decorator pauses and resumes two registrations, and refuses what is unsafe', async t => {
    const { app } = await embed(t, { etcd, authenticate })
    await app.register(joinApi, { etcd })
    await awaitReady(app)
    const { members, remove, pause, resume } = app.lockkeeper
    await pause('moving etcd --data-dir')
    t.match((await app.inject(dryRun)).json(), { verdict: 'wait', reason: 'Paused', detail: /moving etcd --data-dir/ })
    await resume()
    t.match((await app.inject(dryRun)).json(), { verdict: 'admit' })
    await t.rejects(remove('m1'), { code: 'LastVoter', message: /^cannot remove m1 .* last voter$/ })
    await t.rejects(remove('m2'), { code: 'MemberNotFound' })
    await t.rejects(remove(undefined as never), { code: 'InvalidUsage' })
    await t.rejects(pause('a'.repeat(501)), { code: 'InvalidUsage' })
    t.match(await members(), { length: 1, 0: { name: 'm1', role: 'voter' } })
    await app.close()
    await t.rejects(members(), { code: 'EtcdUnreachable' })
  })

  await t.test('each cluster has the decorator of its own instance, and a shared one changes neither', async t => {
    const other = await startCluster(t)
    const { app } = await embed(t, { etcd })
    let child = app
    await app.register(async scope => {
      child = scope
      await scope.register(joinApi, { prefix: '/other', etcd: { endpoints: other.endpoints } })
    })
    await app.register(joinApi, { etcd: { endpoints: other.endpoints } })
    t.match(await child.lockkeeper.members(), [{ peerURLs: [other.first.peerUrl] }])
    t.match(await app.lockkeeper.members(), [{ clientURLs: endpoints }])
    await t.rejects(app.lockkeeper.pause(), { code: 'InvalidUsage', message: /which cluster/ })
    await t.resolves(child.lockkeeper.pause())
  })

  await t.test('registrations share a registry, which keeps the metrics until the last one closes', async t => {
    const metrics = new Registry<OpenMetricsContentType>()
    metrics.setContentType(openMetricsContentType)
    const options = { etcd, metrics, authenticate }
    const [older, newer] = [await embed(t, options), await embed(t, options)]
    await awaitReady(newer.app)
    await newer.app.inject(await buildJoin('a', { node: 1 }))
    t.match(await metrics.metrics(), 'lockkeeper_join_request_duration_seconds_count{outcome="BadRequest"} 1')
    const otherCluster = { etcd: { endpoints: [await freeUrl()] }, metrics }
    await t.rejects(async () => fastify().register(joinApi, otherCluster), { message: /its own registry/ })
    await older.app.close()
    t.match(await metrics.metrics(), 'lockkeeper_ready 1')
    t.equal((await metrics.metrics()).match(/# TYPE lockkeeper_join_steps/g)?.length, 1)
    await newer.app.close()
    t.same(metrics.getMetricsAsArray(), [])
  })

  await t.test('does not replace a decorator of the application', async t => {
    const app = fastify().decorate<unknown>('lockkeeper' as string, 'theirs')
    await t.rejects(async () => app.register(joinApi, { prefix: PREFIX, etcd }), { code: 'InvalidUsage' })
  })
})
