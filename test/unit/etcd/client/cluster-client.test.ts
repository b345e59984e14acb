import t from 'tap'
import { createClusterClient } from '../../../../src/etcd/client/cluster-client.ts'
import { RESPONSE_TTL_MS } from '../../../../src/etcd/client/disagreement.ts'
import type { Endpoint } from '../../../../src/etcd/client/endpoint.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { CallOptions } from '../../../../src/lib/etcd.ts'
import { advanceUntilSettled, createVirtualClock } from '../../../support/virtual-clock.ts'

const OPTIONS = { timeoutMs: 2_000 }

interface MemberState {
  readonly leader: string
  readonly members: readonly string[]
  /** The calls that time out. */
  readonly hangs?: RegExp
  /** The state in which a linearizable read leaves a member that is behind. */
  readonly caughtUp?: MemberState
}

const HEALTHY: MemberState = { leader: '2', members: ['2', '3'] }
const REINSTALLED: MemberState = { leader: '1', members: ['1'] }
const OFF: MemberState = { ...HEALTHY, hangs: /./ }
const STALLED: MemberState = { ...HEALTHY, hangs: /^(KV|Lease)/ }

/**
 * Creates a client with fake endpoints. The test may change both arrays.
 * @param clusterIds the cluster of each endpoint, or undefined if it is silent
 * @param states the member behind each endpoint, which is healthy by default
 */
function setUp (clusterIds: Array<string | undefined>, states: MemberState[] = []) {
  const clock = createVirtualClock()
  const calls: string[] = []
  const writes: string[] = []
  const endpoints = clusterIds.map((_id, index) => ({
    url: `http://m${index}`,
    async unary (call: string, _request: unknown, { timeoutMs }: CallOptions) {
      calls.push(call)
      if (call === 'Lease.LeaseGrant') writes.push(`m${index}`)
      const clusterId = clusterIds[index]
      const { leader, members, hangs, caughtUp } = states[index] ?? HEALTHY
      if (call === 'KV.Txn' && caughtUp !== undefined) states[index] = caughtUp
      const isSilent = clusterId === undefined || hangs?.test(call) === true
      // Later endpoints are slower, so a call that does not wait for them sees only the first.
      await clock.sleep(isSilent ? timeoutMs : index)
      if (isSilent) return fail('ambiguous', 'no response')
      return ok({ header: { cluster_id: clusterId }, leader, members: members.map(ID => ({ ID })) })
    }
  }))
  const client = createClusterClient(endpoints as unknown as Endpoint[], clock)
  const read = async () => advanceUntilSettled(clock, client.read(async (endpoint, options) => {
    return endpoint.unary('KV.Txn', {}, options)
  }, OPTIONS))
  const readLocal = async () => advanceUntilSettled(clock, client.readLocal(async (endpoint, options) => {
    return endpoint.unary('Cluster.MemberList', {}, options)
  }, OPTIONS))
  const write = async () => advanceUntilSettled(clock, client.unary('Lease.LeaseGrant', {}, OPTIONS))
  return { clock, calls, writes, read, readLocal, write }
}

t.test('neither reads nor writes while the endpoints disagree, and names the cluster of each', async t => {
  const message = /m0 is in cluster ff, http:..m1 is in cluster 1, http:..m2 is in cluster 1$/
  const failure = { failure: { kind: 'endpoints-disagree', message } }
  t.match(await setUp(['255', '1', '1']).read(), failure)
  const { write, writes } = setUp(['255', '1', '1'])
  t.match(await write(), failure)
  t.same(writes, [])
})

t.test('discards the first response from another cluster, and recovers once that endpoint is stopped', async t => {
  const clusterIds: Array<string | undefined> = ['1', '1', '1']
  const { clock, read } = setUp(clusterIds)
  t.match(await read(), { ok: true })
  clusterIds[0] = '2'
  t.match(await read(), { ok: false })
  clusterIds[0] = undefined
  await clock.advance(RESPONSE_TTL_MS + 1)
  t.match(await read(), { value: { header: { cluster_id: '1' } } })
})

t.test('a silent endpoint delays only the first call', async t => {
  const { clock, read } = setUp(['1', undefined])
  t.match(await read(), { ok: true })
  await clock.advance(4_000)
  const startedAtMs = clock.now()
  t.match(await read(), { ok: true })
  t.ok(clock.now() - startedAtMs < OPTIONS.timeoutMs)
})

t.test('after no endpoint has responded, the next call waits for all of them', async t => {
  for (const call of ['read', 'write'] as const) {
    const clusterIds: Array<string | undefined> = [undefined, undefined]
    const client = setUp(clusterIds)
    t.match(await client.read(), { failure: { kind: 'ambiguous' } })
    clusterIds.splice(0, 2, '1', '2')
    t.match(await client[call](), { failure: { kind: 'endpoints-disagree' } }, call)
    t.same(client.writes, [])
  }
})

t.test('tells two clusters with one ID apart in either order, and names the members of each', async t => {
  const message = /the same ID.* is in cluster ff \(members: 2 3\)/
  for (const states of [[REINSTALLED, HEALTHY, OFF], [OFF, HEALTHY, REINSTALLED]]) {
    for (const call of ['read', 'write'] as const) {
      const client = setUp(['255', '255', '255'], states)
      t.match(await client[call](), { failure: { kind: 'endpoints-disagree', message } }, call)
      t.same(client.writes, [])
    }
  }
})

t.test('notices at the next call that the preferred endpoint was reinstalled, until it is stopped', async t => {
  for (const call of ['read', 'write'] as const) {
    const states = [HEALTHY, HEALTHY]
    const client = setUp(['1', '1'], states)
    await client.read()
    states[0] = REINSTALLED
    await client.clock.advance(2_000)
    t.match(await client[call](), { failure: { kind: 'endpoints-disagree' } }, call)

    states[1] = { ...STALLED, leader: '0' }
    await client.clock.advance(2_000)
    t.match(await client[call](), { failure: { kind: 'endpoints-disagree' } }, 'an election hides nothing')
    t.same(client.writes, [])

    states.splice(0, 2, OFF, HEALTHY)
    await client.clock.advance(RESPONSE_TTL_MS + 1)
    t.match(await client[call](), { ok: true })
  }
})

t.test('another leader and other members count only if they outlast a linearizable read', async t => {
  const cases: Record<string, readonly [MemberState, disagrees: boolean]> = {
    'an election': [{ ...HEALTHY, leader: '3' }, false],
    'a member that has missed a join': [{ leader: '3', members: ['3'], caughtUp: HEALTHY }, false],
    'a member that has missed a removal': [{ leader: '1', members: ['1', '2', '3'], caughtUp: HEALTHY }, false],
    'a removed member': [{ ...STALLED, leader: '1', members: ['1', '2', '3'] }, false],
    'a hung member whose peers have all been replaced': [{ ...STALLED, leader: '7', members: ['7', '8'] }, false],
    'a reinstalled host that was never removed': [{ leader: '3', members: ['3'] }, true]
  }
  for (const [name, [state, disagrees]] of Object.entries(cases)) {
    const { readLocal } = setUp(['1', '1'], [state, HEALTHY])
    t.equal((await readLocal()).ok, !disagrees, name)
  }
})

t.test('requests member lists only while the endpoints name different leaders', async t => {
  for (const [leader, isRequested] of [['2', false], ['0', false], ['3', true]] as const) {
    const { read, calls } = setUp(['1', '1'], [{ ...HEALTHY, leader }, HEALTHY])
    t.match(await read(), { ok: true })
    t.equal(calls.includes('Cluster.MemberList'), isRequested, `leader ${leader}`)
  }
})

t.test('sends a write only to an endpoint that has quorum', async t => {
  const cases = { 'powered off': OFF, 'a hung disk': STALLED, 'cut off': { ...STALLED, leader: '0' } }
  for (const [name, state] of Object.entries(cases)) {
    const { write, writes } = setUp(['1', '1', '1'], [state, state, HEALTHY])
    t.match(await write(), { ok: true }, name)
    t.same(writes, ['m2'])
  }
})

t.test('a local read does not qualify its endpoint for a write', async t => {
  const { readLocal, write } = setUp(['1', '1'], [STALLED, HEALTHY])
  t.match(await readLocal(), { ok: true })
  t.match(await write(), { ok: true })
})

t.test('checks for quorum before a write only if the last read is not recent', async t => {
  const states = [HEALTHY, HEALTHY]
  const { clock, calls, writes, read, write } = setUp(['1', '1'], states)
  await read()
  await write()
  t.equal(calls.filter(call => call === 'KV.Txn').length, 1)
  states[0] = OFF
  await clock.advance(1_000)
  await write()
  t.same(writes, ['m0', 'm1'])
})

t.test('if no endpoint serves a read, sends the write to one that names a leader', async t => {
  const { write } = setUp(['1', '1'], [OFF, { ...HEALTHY, hangs: /^KV/ }])
  t.match(await write(), { ok: true })
})
