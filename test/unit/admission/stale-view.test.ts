/** A view that is stale, incomplete or outdated changes neither who owns a member nor who is evicted. */
import t from 'tap'
import { mustWait } from '../../../src/admission/rules/types.ts'
import { PENDING_OWNER_KEY } from '../../../src/admission/state/join-lock.ts'
import { RECORDS_PREFIX } from '../../../src/admission/state/records.ts'
import { fail, ok } from '../../../src/lib/etcd.ts'
import type { MemberId } from '../../../src/lib/etcd.ts'
import { findLock, listKeys, requireMemberId, setUp } from '../support/admission.ts'
import { insertLearner, markStarted } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { fakePeerUrl, request } from '../../support/views.ts'

const token = { id: 'abcdef', node: undefined, uses: undefined }

/** Makes one linearizable read time out. Writes still succeed, as they do once a stalled link recovers. */
function failNextRead ({ membership }: FakeCluster): void {
  const { read } = membership
  membership.read = async () => {
    membership.read = read
    return fail('ambiguous', 'timed out')
  }
}

t.test('a standby that starts during a failed read stays a learner', async t => {
  const { cluster } = await setUp(t)
  const id = insertLearner(cluster, fakePeerUrl('standby'))
  await cluster.clock.advance(6_000)
  failNextRead(cluster)
  markStarted(cluster, id, 'standby')
  await cluster.clock.advance(6_000)
  t.same(listKeys(cluster, RECORDS_PREFIX), [])
  t.same(cluster.changes, [])
  t.notOk(findLock(cluster))
})

t.test('after a failed read, revoking a token evicts its member only if a second read shows it unstarted', async t => {
  for (const hasStarted of [false, true]) {
    const { cluster, join, cancelJoins } = await setUp(t)
    const call = join(request('a', { token }))
    await cluster.clock.advance(1_000)
    const id = requireMemberId(call)
    const laggingList = { clusterId: '1', members: cluster.members }
    cluster.membership.readLocal = async () => ok(laggingList)
    if (hasStarted) markStarted(cluster, id, 'a')
    cluster.partitioned.add(id)
    failNextRead(cluster)
    t.equal(await cancelJoins(token.id), true)
    await cluster.clock.advance(1_000)
    t.equal(cluster.changes.includes(`remove ${id}`), !hasStarted)
  }
})

t.test('revoking a token does not claim the eviction if every read fails', async t => {
  const { cluster, cancelJoins } = await setUp(t)
  cluster.membership.read = async () => fail('timed-out', 'timed out')
  t.equal(await cancelJoins(token.id), false)
})

t.test('a failed admission keeps the pending owner only if an earlier attempt may have added the member', async t => {
  const addMember = (cluster: FakeCluster): MemberId => insertLearner(cluster, fakePeerUrl('a'))
  const cases: Record<string, readonly [changeUnseen: (cluster: FakeCluster) => unknown, isKept: boolean]> = {
    'no member': [() => undefined, false],
    'an unstarted member': [addMember, true],
    'a running standby': [cluster => { markStarted(cluster, addMember(cluster), 'standby') }, false],
    'no confirmed member list': [cluster => { cluster.noQuorum = true }, true]
  }
  for (const [name, [changeUnseen, isKept]] of Object.entries(cases)) {
    const { cluster, join, views } = await setUp(t)
    join('a', {
      holdMs: 0,
      async prepare () { changeUnseen(cluster) },
      async confirmToken () {
        await views.refresh()
        return mustWait('TokenStoreUnavailable', 'timed out')
      }
    })
    await cluster.clock.advance(1_000)
    // The reconciler turns the pending owner of a member into its join record.
    const ownerKeys = [PENDING_OWNER_KEY, RECORDS_PREFIX].flatMap(prefix => listKeys(cluster, prefix))
    t.equal(ownerKeys.length > 0, isKept, name)
  }
})

t.test('of two joiners that see a member without an owner, only one gets it', async t => {
  const { cluster, join } = await setUp(t)
  insertLearner(cluster, fakePeerUrl('a'))
  await cluster.clock.advance(6_000)
  const calls = ['first', 'second'].map(secretHash => join(request('a', { secretHash })))
  await cluster.clock.advance(10_000)
  t.same(calls.map(({ result }) => result?.kind).sort(), ['member', 'wait'])
})

t.test('the first view after a restore of etcd has the join records', async t => {
  const { cluster, join, views } = await setUp(t)
  const call = join('a')
  await cluster.clock.advance(1_000)
  const { membership } = cluster
  const { read } = membership
  membership.read = async (txn, options) => {
    const result = await read(txn, options)
    return result.ok ? ok({ ...result.value, reply: { ...result.value.reply, revision: 1_000n } }) : result
  }
  await views.refresh()
  membership.read = read
  const restored = await views.refresh()
  t.ok(restored?.records.has(requireMemberId(call)))
})
