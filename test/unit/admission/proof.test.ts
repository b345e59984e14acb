import t from 'tap'
import { MARKER_KEY, proveBeforeStop } from '../../../src/admission/proof.ts'
import { removeMember } from '../../../src/admission/removal.ts'
import { readyVoters } from '../../../src/admission/rules/quorum.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import { awaitHealthyCluster } from '../../../src/cluster/defrag/guard.ts'
import type { Run } from '../../../src/cluster/defrag/guard.ts'
import type { Defragmenter } from '../../../src/cluster/defrag/ports.ts'
import { errorMessage } from '../../../src/lib/errors.ts'
import { fail, ok } from '../../../src/lib/etcd.ts'
import type { FailureKind } from '../../../src/lib/etcd.ts'
import { proveVoters } from '../../../src/platforms/kubernetes/reconcile.ts'
import { findLock, setUp } from '../support/admission.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { describePod } from '../../support/pod.ts'
import { fakeMemberId, policy, unstarted, view, voter } from '../../support/views.ts'

const VOTERS = ['m1', 'm2', 'm3'].map(name => voter(name))
const M3 = fakeMemberId('m3')
const NAMES_M3 = /m3 \(\w+\) has not confirmed a new write/

/** Removes a voter as a command does, with a view that has observed nothing. Returns the outcome as text. */
async function remove (cluster: FakeCluster, name: string, timeoutMs = 8_000): Promise<string> {
  const views = startViewCache(cluster)
  const context = { deps: cluster, views, policy: () => policy, replicaId: 'test' }
  const removal = removeMember(context, fakeMemberId(name), 'a test', { timeoutMs }).finally(views.close)
  await cluster.clock.advance(timeoutMs + 5_000)
  return (await removal)?.detail ?? 'removed'
}

/** Returns the names of the voters that count toward a stop, or the kind of the failure. */
async function proveStop (cluster: FakeCluster): Promise<string> {
  const proving = proveBeforeStop(cluster, { view: view(VOTERS), lock: undefined })
  await cluster.clock.advance(20_000)
  const proof = await proving
  return proof.ok ? readyVoters(proof.value).map(({ name }) => name).join() : proof.failure.kind
}

/** Makes m3 apply each lease some time after it is first asked for it. */
function delayM3 ({ clock, prober }: FakeCluster, delayMs: number): void {
  const appliedAtMs = new Map<string, number>()
  const { hasLease } = prober
  prober.hasLease = async (member, leaseId, timeoutMs) => {
    if (member.id !== M3) return hasLease(member, leaseId, timeoutMs)
    if (!appliedAtMs.has(leaseId)) appliedAtMs.set(leaseId, clock.now() + delayMs)
    return clock.now() >= appliedAtMs.get(leaseId)!
  }
}

/** Makes a voter apply the first lease that it is asked for, and no other. */
function hangAfterOneMarker ({ prober }: FakeCluster, name: string): void {
  let firstLeaseId: string | undefined
  prober.hasLease = async (member, leaseId) => {
    firstLeaseId ??= leaseId
    return member.name !== name || leaseId === firstLeaseId
  }
}

function failMarkers ({ store }: FakeCluster, kind: FailureKind): void {
  store.injectFaults((_call, txn) => {
    const isMarker = txn?.success.some(op => op.op === 'put' && op.key === MARKER_KEY) === true
    return isMarker ? { ...fail(kind, 'injected'), applied: kind === 'ambiguous' } : undefined
  })
}

t.test('a removal beside a voter that applies nothing names that voter, and changes nothing', async t => {
  const cluster = createFakeCluster(VOTERS)
  cluster.partitioned.add(M3)
  t.match(await remove(cluster, 'm2'), NAMES_M3)
  t.same(cluster.changes, [])
  t.equal(findLock(cluster), undefined)
  t.equal(await remove(cluster, 'm3'), 'removed', 'that voter can itself be removed')
})

t.test('a removal needs a proof from only a quorum of the remaining voters', async t => {
  const cluster = createFakeCluster([...VOTERS, voter('m4')])
  cluster.partitioned.add(M3)
  t.equal(await remove(cluster, 'm2'), 'removed')
})

t.test('a slow voter gets time to reach the same marker', async t => {
  for (const [delayMs, timeoutMs] of [[4_000, 8_000], [500, 0]] as const) {
    const cluster = createFakeCluster(VOTERS)
    delayM3(cluster, delayMs)
    t.equal(await remove(cluster, 'm2', timeoutMs), 'removed')
  }
})

t.test('a proof expires while the removal waits for a slow voter', async t => {
  const cluster = createFakeCluster(VOTERS)
  hangAfterOneMarker(cluster, 'm1')
  delayM3(cluster, 4_000)
  t.match(await remove(cluster, 'm2'), /m1 \(\w+\) has not confirmed/)
})

t.test('a diverged revision neither blocks a removal nor passes for a proof', async t => {
  const behind = createFakeCluster(VOTERS)
  behind.revisions.set(M3, 1n)
  t.equal(await remove(behind, 'm2'), 'removed')

  const ahead = createFakeCluster(VOTERS)
  ahead.revisions.set(M3, 1_000n)
  ahead.partitioned.add(M3)
  t.match(await remove(ahead, 'm2'), NAMES_M3)
})

t.test('a setup that allows neither query does not block a removal', async t => {
  const cluster = createFakeCluster(VOTERS)
  cluster.peerPorts.set(M3, 'unidentified')
  t.match(await remove(cluster, 'm2'), NAMES_M3, 'a Status that never arrives is no such setup')
  cluster.closedClientPorts.add(M3)
  t.equal(await remove(cluster, 'm2'), 'removed')
})

t.test('writes that outlast a proof do not starve a removal or a stop', async t => {
  const cluster = createFakeCluster(VOTERS)
  const { leaseGrant } = cluster.store
  cluster.store.leaseGrant = async (...args) => cluster.clock.sleep(2_500).then(async () => leaseGrant(...args))
  t.equal(await proveStop(cluster), 'm1,m2,m3')
  t.equal(await remove(cluster, 'm2'), 'removed')
})

t.test('a marker whose response is lost proves nothing', async t => {
  const cluster = createFakeCluster(VOTERS)
  failMarkers(cluster, 'ambiguous')
  t.match(await remove(cluster, 'm2'), 'injected')
  t.same(cluster.changes, [])
  t.equal(await proveStop(cluster), 'ambiguous')
})

t.test('a stop does not count a voter that applies only the first write after its disk has hung', async t => {
  const cluster = createFakeCluster(VOTERS)
  t.equal(await proveStop(cluster), 'm1,m2,m3')
  hangAfterOneMarker(cluster, 'm3')
  t.equal(await proveStop(cluster), 'm1,m2')
})

t.test('a full database does not block a stop', async t => {
  const cluster = createFakeCluster(VOTERS)
  failMarkers(cluster, 'no-space')
  t.equal(await proveStop(cluster), 'm1,m2,m3')
})

t.test('MemberRemove cannot be sent after its proof has expired', async t => {
  const cluster = createFakeCluster(VOTERS)
  const { clock, prober, membership } = cluster
  prober.hasLease = async () => clock.sleep(700).then(() => true)
  const readCalls = t.capture(membership, 'remove', membership.remove)
  t.equal(await remove(cluster, 'm2'), 'removed')
  t.match(readCalls(), [{ args: { 1: { timeoutMs: 300 } } }])
})

t.test('the eviction of an unstarted voter waits for a voter that applies nothing', async t => {
  const cluster = createFakeCluster([voter('m1'), voter('m3'), unstarted('n', { isLearner: false })])
  cluster.partitioned.add(M3)
  await setUp(t, { cluster })
  await remove(cluster, 'n')
  t.same(cluster.changes, [])
  cluster.partitioned.clear()
  t.equal(await remove(cluster, 'n'), 'removed')
})

/** Runs a step beside three healthy voters, and again while m3 responds to every probe but applies nothing. */
async function runHealthyThenHung <T> (step: (cluster: FakeCluster) => Promise<T>): Promise<T[]> {
  const results: T[] = []
  for (const isHung of [false, true]) {
    const cluster = createFakeCluster(VOTERS)
    if (isHung) cluster.partitioned.add(M3)
    const result = step(cluster)
    await cluster.clock.advance(30_000)
    results.push(await result)
  }
  return results
}

t.test('a rollout does not count on a voter that applies nothing', async t => {
  const results = await runHealthyThenHung(async cluster => proveVoters(cluster, describePod('etcd-0')))
  t.same(results.map(voters => voters?.map(({ isUp }) => isUp)), [[true, true, true], [true, true, false]])
})

t.test('a defragmentation does not start beside a voter that applies nothing', async t => {
  const inspect: Defragmenter['inspect'] = async () => ok({ revision: 0n, sizeBytes: 0, inUseBytes: 0, quotaBytes: 0 })
  const [healthy, hung] = await runHealthyThenHung(async deps => {
    const run: Run = {
      deps,
      views: startViewCache(deps),
      defragmenter: { inspect } as Defragmenter,
      host: 'm1',
      compact: false,
      dryRun: false,
      timeoutMs: 60_000,
      signal: new AbortController().signal,
      onProgress: () => undefined
    }
    return awaitHealthyCluster(run).then(({ kind }) => kind, errorMessage).finally(run.views.close)
  })
  t.equal(healthy, 'healthy')
  t.match(hung, NAMES_M3)
})

t.test('a rollout does not count on voters that are connected only through the stopped one', async t => {
  const members = [
    voter('m1'), voter('m2', { disconnectedPeers: [M3] }), voter('m3', { disconnectedPeers: [fakeMemberId('m2')] })
  ]
  const cluster = createFakeCluster(members)
  cluster.prober.probe = async () => new Map(members.map(({ id, disconnectedPeers }) => {
    return [id, { peer: 'member', status: undefined, disconnectedPeers }]
  }))
  for (const [name, upCount] of [['m1', 2], ['m2', 3]] as const) {
    const proving = proveVoters(cluster, { ...describePod(name), peerDomain: 'example' })
    await cluster.clock.advance(30_000)
    t.equal((await proving)?.filter(({ isUp }) => isUp).length, upCount, name)
  }
})
