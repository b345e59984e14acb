import t from 'tap'
import { confirmProgress, readConfirmedView } from '../../../src/admission/confirm.ts'
import type { ClusterView } from '../../../src/admission/rules/types.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import { collectFindings } from '../../../src/api/status/cluster-findings.ts'
import { findDegradation } from '../../../src/cluster/defrag/rules.ts'
import { memberId } from '../../../src/lib/etcd.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { dead, following, policy, stalled, unreachable, view, voter } from '../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const healthy = view([m1, m2, m3])
const timedOut = view([m1, m2, m3], { stale: true })
const slow = view([m1, m2, stalled(m3)])

t.test('a command reads again, with longer timeouts, unless the first view is conclusive', async t => {
  type Reads = ReadonlyArray<ClusterView | undefined>
  const leaderless = view([m1, m2, m3].map(member => following(member, undefined)), { stale: true })
  const cutOff = view([m1, m2, unreachable(m3)])
  const clientOnly = view([m1, m2, { ...following(m3, m1), ready: false, peer: 'unreachable', health: 'unreachable' }])
  const cases: Record<string, readonly [reads: Reads, timeoutFactors: readonly number[]]> = {
    'a healthy cluster': [[healthy], [1]],
    'a member that is down': [[view([m1, m2, dead(m3)])], [1]],
    'a majority that is down': [[view([m1, dead(m2), dead(m3)], { stale: true })], [1]],
    'an election': [[leaderless, healthy], [1, 4]],
    'an unreachable member': [[cutOff, cutOff], [1, 4]],
    'a wrong peer URL': [[clientOnly, clientOnly], [1, 4]],
    'a slow member that loses power during a probe': [[slow, clientOnly, cutOff], [1, 4, 4]],
    'no response at all': [[undefined, undefined], [1, 4]],
    'a slow read': [[timedOut, timedOut, healthy], [1, 4, 4]],
    'a frozen member': [[slow, slow, slow], [1, 4, 4]]
  }
  for (const [name, [reads, expected]] of Object.entries(cases)) {
    const factors: number[] = []
    const result = await readConfirmedView({ refresh: async (factor = 1) => reads[factors.push(factor) - 1] })
    t.strictSame(factors, expected, name)
    t.equal(result, reads.at(-1), name)
  }
})

t.test('a cluster that takes 5 s per read times out for a server, but has quorum for a command', async t => {
  const cluster = createFakeCluster([m1, m2, m3])
  const { read } = cluster.membership
  cluster.membership.read = async (txn, options) => {
    await cluster.clock.sleep(Math.min(5_000, options.timeoutMs), options.signal)
    if (options.timeoutMs >= 5_000) return read(txn, options)
    return { ok: false, failure: { kind: 'ambiguous', message: 'no response' } }
  }
  const views = startViewCache(cluster)
  t.teardown(views.close)
  await cluster.clock.advance(2_500)
  t.has(views.outage(), { reason: 'QuorumUnknown', detail: 'etcd did not confirm its quorum in time: no response' })
  const confirmed = readConfirmedView(views)
  await cluster.clock.advance(10_000)
  t.has(await confirmed, { stale: false })
})

t.test('a command watches a voter that is behind until it applies an entry, or is known to be stalled', async t => {
  for (const [isStalled, health] of [[true, 'stalled'], [false, 'healthy']] as const) {
    const leader = voter('m1', { id: memberId('1') })
    const cluster = createFakeCluster([leader, m2, m3])
    cluster.appliedIndexes.set(leader.id, 2n).set(m3.id, 1n)
    const views = startViewCache(cluster)
    t.teardown(views.close)
    const confirmed = views.refresh().then(async first => first && confirmProgress(views, first, cluster.clock))
    await cluster.clock.advance(1_000)
    if (!isStalled) cluster.appliedIndexes.set(m3.id, 2n)
    await cluster.clock.advance(10_000)
    t.has((await confirmed)?.members[2], { health, ready: !isStalled })
  }
})

t.test('a command watches a missing link until it comes up, or has had time to', async t => {
  for (const [connectsAtMs, codes] of [[2_000, []], [Infinity, ['PeersDisconnected']]] as const) {
    const cluster = createFakeCluster([m1, m2])
    const linkedAtMs = cluster.clock.now() + connectsAtMs
    cluster.prober.probe = async ({ members }) => new Map(members.map(({ id }) => {
      const connectedPeers = cluster.clock.now() >= linkedAtMs ? [m1.id, m2.id] : []
      return [id, { status: undefined, peer: 'member', supportsLearners: true, connectedPeers }]
    }))
    const views = startViewCache(cluster)
    t.teardown(views.close)
    const confirmed = views.refresh().then(async first => confirmProgress(views, first!, cluster.clock))
    await cluster.clock.advance(10_000)
    t.same(collectFindings(await confirmed, policy).map(({ code }) => code), codes)
    t.equal(findDegradation(await confirmed) === undefined, codes.length === 0)
  }
})
