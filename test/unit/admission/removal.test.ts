import t from 'tap'
import type { AdmissionContext } from '../../../src/admission/context.ts'
import { removeMember } from '../../../src/admission/removal.ts'
import type { RemovalOptions } from '../../../src/admission/removal.ts'
import { startViewCache } from '../../../src/admission/view.ts'
import { createFakeCluster } from '../../support/fake-cluster.ts'
import { fakeMemberId, learner, policy, view, voter } from '../../support/views.ts'
import { createVirtualClock } from '../../support/virtual-clock.ts'

const COMMAND = { timeoutMs: 60_000, confirmsOutage: true }

/**
 * Removes a member that is already gone, so that the first successful read with the normal timeouts completes it.
 * @param delaysMs how long etcd takes to respond to each read. The last value applies to all further reads.
 */
async function removeWhileSlow (delaysMs: readonly number[], options: RemovalOptions): Promise<string> {
  const clock = createVirtualClock()
  let readCount = 0
  async function refresh (timeoutFactor = 1): Promise<unknown> {
    const delayMs = delaysMs[readCount++] ?? delaysMs.at(-1)!
    const timeoutMs = 2_000 * timeoutFactor
    await clock.advance(Math.min(delayMs, timeoutMs))
    return delayMs < timeoutMs ? view([voter('m1'), voter('m2')]) : undefined
  }
  const context = { deps: { clock }, views: { refresh, outage: () => undefined } } as unknown as AdmissionContext
  const blocker = await removeMember(context, fakeMemberId('m3'), 'a test', options)
  return blocker?.reason ?? 'removed'
}

t.test('one slow read does not end a command\'s removal', async t => {
  t.equal(await removeWhileSlow([3_000, 3_000, 10], COMMAND), 'removed')
})

t.test('a removal ends if etcd does not respond, or is slow until the timeout', async t => {
  t.equal(await removeWhileSlow([Infinity, Infinity, 10], COMMAND), 'EtcdUnreachable')
  t.equal(await removeWhileSlow([3_000], COMMAND), 'EtcdUnreachable')
})

t.test('a server leaves the retry to its client', async t => {
  t.equal(await removeWhileSlow([3_000, 10], { timeoutMs: 60_000 }), 'EtcdUnreachable')
})

t.test('a removal reports each reason for its wait once', async t => {
  const voters = [voter('m1'), voter('m2'), voter('m3')]
  const joining = view([...voters, learner('m4')])
  const stale = view(voters, { stale: true })
  const views = [joining, joining, stale, stale, undefined, joining, view(voters.slice(0, 2))]
  const clock = { now: () => 0, sleep: async () => undefined }
  const context = { deps: { clock }, views: { refresh: async () => views.shift() } } as unknown as AdmissionContext
  const messages: string[] = []
  const onWait = (message: string): void => { messages.push(message) }
  t.equal(await removeMember(context, fakeMemberId('m3'), 'a test', { ...COMMAND, onWait }), undefined)
  t.equal(messages.length, 3)
  t.match(messages, [/m4.* is joining/, /quorum/, /slowly/])
})

t.test('a command returns only once the last voter has applied a write after the removal', async t => {
  const cluster = createFakeCluster([voter('m1'), voter('m2')])
  const views = startViewCache(cluster)
  const context = { deps: cluster, views, policy: () => policy, replicaId: 'test' }
  let hasReturned = false
  const removal = removeMember(context, fakeMemberId('m2'), 'a test', { ...COMMAND, awaitsSync: true })
    .finally(() => { hasReturned = true })
  for (const hasLease of [true, undefined, false]) {
    cluster.prober.hasLease = async () => hasLease
    await cluster.clock.advance(2_000)
    t.equal(cluster.members.length, 1)
    t.equal(hasReturned, hasLease === false, `hasLease: ${hasLease}`)
  }
  await removal.finally(views.close)
})

t.test('a command warns unless it has seen a write after the removal', async t => {
  const cases = [
    { peer: 'member', hasLease: false, losesEndpoint: true, warns: false },
    { peer: 'member', hasLease: undefined, losesEndpoint: true, warns: true },
    { peer: 'unidentified', hasLease: undefined, losesEndpoint: false, warns: false },
    { peer: 'unidentified', hasLease: undefined, losesEndpoint: true, warns: true }
  ] as const
  for (const { peer, hasLease, losesEndpoint, warns } of cases) {
    const cluster = createFakeCluster([voter('m1'), voter('m2')])
    cluster.prober.hasLease = async () => cluster.members.length === 2 || hasLease
    const views = startViewCache(cluster)
    const refresh: typeof views.refresh = async () => {
      if (losesEndpoint && cluster.members.length === 1) return undefined
      const current = (await views.refresh())!
      return { ...current, members: current.members.map(member => ({ ...member, peer })) }
    }
    const context = { deps: cluster, views: { ...views, refresh }, policy: () => policy, replicaId: 'test' }
    const warnings: string[] = []
    const onUnsynced = (message: string): void => { warnings.push(message) }
    const removal = removeMember(context, fakeMemberId('m2'), 'a test', { ...COMMAND, awaitsSync: true, onUnsynced })
    await cluster.clock.advance(60_000)
    t.equal(await removal.finally(views.close), undefined)
    t.equal(warnings.length, warns ? 1 : 0, JSON.stringify({ peer, hasLease, losesEndpoint }))
  }
})
