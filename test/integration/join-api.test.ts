/**
 * What the join API promises, clause by clause, over HTTPS against three real etcd voters and two servers.
 * `npm run test:long compose` runs this file through the load balancer of docker-compose.yml, and
 * `npm run test:long library/join-api` against the plugin in a foreign application. Any 500 fails it.
 */
import type { IKeyValue } from 'etcd3'
import t from 'tap'
import type { Test } from 'tap'
import type { LockValue } from '../../src/admission/rules/types.ts'
import type { JoinResponse } from '../../src/api/schemas/schemas.ts'
import { startCompose } from '../support/compose.ts'
import { startPlugins, startProcesses } from '../support/deployment.ts'
import type { Controller } from '../support/deployment.ts'
import type { RawClient } from '../support/raw-client.ts'
import { MEMBERS_PATH } from '../support/server.ts'
import type { HttpResponse } from '../support/server.ts'
import { until } from '../support/until.ts'

const LOCK_KEY = '/lockkeeper/lock'
const DEFAULT_HOLD_SECONDS = 8
/** Exceeds a limit of 120 requests even if the flood spans two of its windows. */
const FLOOD_SIZE = 250
const RACE_COUNT = 10
const RETRY_AFTER = { 'retry-after': /^[1-9]\d*$/ }
const WAITING = { status: 503, headers: RETRY_AFTER }

const DEPLOYMENTS = { processes: startProcesses, compose: startCompose, plugin: startPlugins }
const start = DEPLOYMENTS[(process.env['TEST_DEPLOYMENT'] ?? 'processes') as keyof typeof DEPLOYMENTS]

/** Repeats a request until two consecutive responses match, because the two servers take turns. */
async function untilResponse (pattern: RegExp, send: () => Promise<HttpResponse>): Promise<HttpResponse> {
  const expectMatch = async (): Promise<HttpResponse> => {
    const response = await send()
    if (!pattern.test(`${response.status} ${response.text}`)) throw new Error(`${response.status} ${response.text}`)
    return response
  }
  return until(`the response matches ${String(pattern)}`, async () => expectMatch().then(expectMatch))
}

/** Returns the lock's key at every revision at which it existed, oldest first. */
async function readLockHistory ({ client }: RawClient): Promise<IKeyValue[]> {
  const { header } = await client.get(LOCK_KEY).exec()
  const history: IKeyValue[] = []
  for (let revision = 1; revision <= Number(header.revision); revision++) {
    const { kvs } = await client.get(LOCK_KEY).revision(revision).exec()
    history.push(...kvs)
  }
  return history
}

t.test('the join API', async t => {
  const { etcd, token, request, createController, ...cluster } = await start(t, { maxMembers: 5 })
  const [a, b, c] = await Promise.all([createController('a'), createController('b'), createController('c')])
  const join = async (controller: Controller, holdSeconds = 0) => request(MEMBERS_PATH, token, controller, holdSeconds)
  const awaitAdmission = async (controller: Controller) =>
    JSON.parse((await untilResponse(/^200 /, async () => join(controller, DEFAULT_HOLD_SECONDS))).text) as JoinResponse
  const listPending = async () => (await etcd.list(true)).filter(({ isLearner, name }) => isLearner || name === '')
  const readLock = async () => (await etcd.client.get(LOCK_KEY).exec()).kvs[0]
  // Each clause continues from the state that the previous one has left.
  const clause = async (name: string, check: (t: Test) => Promise<void>) => t.test(name, { skip: !t.passing() }, check)

  await clause('answers probes without a token, but requires one to join', async t => {
    await untilResponse(/^200 /, async () => request('/readyz'))
    for (const path of ['/livez', '/healthz']) t.match(await request(path), { status: 200 }, path)
    t.match(await request(MEMBERS_PATH, undefined, a), { status: 401 })
  })

  await clause('gives a free lock to only one of two servers that race for it', async t => {
    // Nothing answers this challenge. So each server takes the lock, adds no member, and frees it for the next race.
    const rivals = [b, c].map(controller => ({ ...controller, challenge: 'a'.repeat(43) }))
    let raceCount = 0
    await until('the servers have raced for the lock', async () => {
      const responses = await Promise.all(rivals.map(async rival => join(rival, DEFAULT_HOLD_SECONDS)))
      const haveBothHeldLock = responses.every(({ text }) => text.startsWith('JoinerUnreachable'))
      return haveBothHeldLock && ++raceCount >= RACE_COUNT
    })
    const history = await readLockHistory(etcd)
    const holders = new Set(history.map(({ value }) => (JSON.parse(value.toString()) as LockValue).replica))
    t.equal(holders.size, 2, 'both servers have held the lock')
    const overwrites = history.filter(({ version, lease }, at) => version !== '1' && lease !== history[at - 1]?.lease)
    t.equal(overwrites.length, 0, 'no lease has overwritten the key of another')
    t.same(await listPending(), [])
  })

  await clause('adds no member if the larger cluster would lack a quorum', async t => {
    await cluster.killVoter(3)
    await untilResponse(/only 2 of 3 voters are ready/, async () => request(`${MEMBERS_PATH}/dry-run`, token, a))
    t.match(await untilResponse(/ MemberDown: only 2 of 3/, async () => join(a)), WAITING)
    t.same(await listPending(), [])
  })

  await clause('without quorum, returns 503, and is live but not ready', async t => {
    await cluster.killVoter(2)
    t.match(await untilResponse(/ NoQuorum: /, async () => join(a)), WAITING)
    t.match(await request('/readyz'), { status: 503 })
    t.match(await request('/livez'), { status: 200 })
    await cluster.restartVoters()
    await untilResponse(/"verdict":"admit"/, async () => request(`${MEMBERS_PATH}/dry-run`, token, a))
  })

  await clause('adds no member while another server holds the lock', async t => {
    const { ID: leaseId } = await etcd.client.leaseClient.leaseGrant({ TTL: 600 })
    await etcd.client.put(LOCK_KEY).value(JSON.stringify({ ...c, replica: 'other', since: new Date() })).lease(leaseId)
    t.match(await untilResponse(/ JoinInProgress: .* c is joining/, async () => join(a)), WAITING)
    t.same(await listPending(), [])
  })

  await clause('deletes a lock that has no lease', async t => {
    await etcd.client.put(LOCK_KEY).value(JSON.stringify({ ...c, replica: 'other', since: new Date() }))
    await t.resolves(until('the lock is gone', async () => await readLock() === undefined))
  })

  await clause('admits a controller as a learner, under a lock with a lease', async t => {
    t.match(await awaitAdmission(a), { role: 'learner' })
    t.match(await listPending(), { length: 1, 0: { isLearner: true, peerUrls: [a.peerAddress] } })
    const lock = await readLock()
    t.match(lock?.value.toString(), '"node":"a"')
    t.not(lock?.lease, '0')
  })

  await clause('returns 503 with Retry-After while that controller has not started', async t => {
    for (const response of await Promise.all([join(b), join(c)])) t.match(response, WAITING)
    t.equal((await listPending()).length, 1)
  })

  await clause('the lease of a crashed server expires, but its learner still blocks the next controller', async t => {
    await cluster.killServers()
    await until('the lock has expired', async () => await readLock() === undefined)
    await cluster.restartServers()
    t.match(await untilResponse(/ JoinInProgress: .* has not started/, async () => join(b)), WAITING)
    t.equal((await listPending()).length, 1)
  })

  await clause('limits a flood, but neither the probes nor a joiner at the same address', async t => {
    // With a handshake per request, a busy machine would stay below the limit.
    const send = cluster.requestOnOneConnection
    for (const [path, bearer] of [['/', undefined], [MEMBERS_PATH, 'abcdef.0123456789abcdef']] as const) {
      const responses = await Promise.all(Array.from({ length: FLOOD_SIZE }, async () => send(path, bearer)))
      t.match(responses.find(({ status }) => status === 429)?.headers, RETRY_AFTER, path)
    }
    t.match(await send('/livez'), { status: 200 })
    t.match(await send(MEMBERS_PATH, token, b), WAITING)
  })

  await clause('promotes the learner once it has started, and then returns 200 to the next controller', async t => {
    await cluster.startEtcd(a, (await awaitAdmission(a)).initialCluster)
    const { initialCluster } = await awaitAdmission(b)
    t.match((await etcd.list(true)).find(({ name }) => name === 'a'), { isLearner: false })
    t.match(await listPending(), { length: 1, 0: { peerUrls: [b.peerAddress] } })
    await cluster.startEtcd(b, initialCluster)
  })

  await clause('refuses a controller once the cluster has its maximum number of members', async t => {
    t.match(await untilResponse(/ ClusterFull: /, async () => join(c)), { status: 409 })
    t.equal((await etcd.list(true)).length, 5)
    t.same(await listPending(), [])
  })
})
