/** Tests admission against real etcd processes that are killed, frozen, wiped and partitioned. */
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import type { Prober } from '../../../src/admission/ports.ts'
import type { JoinResult } from '../../../src/admission/responses.ts'
import { fail, memberId } from '../../../src/lib/etcd.ts'
import type { Member, MemberId } from '../../../src/lib/etcd.ts'
import { isMarkedRemoved, readOtherPeerUrls } from '../../../src/member/storage/local-member.ts'
import { wasNeverPromoted } from '../../../src/member/storage/wal.ts'
import { startCluster, startMember } from '../../support/etcd.ts'
import type { Teardown } from '../../support/etcd.ts'
import { freeUrl } from '../../support/free-url.ts'
import { startMistakenCluster } from './mistaken-cluster.ts'
import { startProxy } from '../../support/proxy.ts'
import type { Proxy } from '../../support/proxy.ts'
import { createRawClient } from '../../support/raw-client.ts'
import type { RawClient } from '../../support/raw-client.ts'
import { startReplica } from '../support/replica.ts'
import { until } from '../../support/until.ts'

function requireMember (result: JoinResult): JoinResult & { kind: 'member' } {
  if (result.kind !== 'member') throw new Error(`expected a membership, got ${JSON.stringify(result)}`)
  return result
}

async function waitForVoters (etcd: RawClient, count: number): Promise<void> {
  await until(`the cluster has ${count} voters`, async () => {
    const members = await etcd.list(true)
    return members.length === count && members.every(({ isLearner, name }) => !isLearner && name !== '')
  })
}

/** Admits `m2` through a replica that then stops. Lockkeeper would leave alone a learner that the test added itself. */
async function admitLearner (t: Teardown, endpoints: readonly string[], peerUrl: string): Promise<MemberId> {
  const replica = await startReplica(t, endpoints)
  const admitted = requireMember(await replica.joinWithRetry('m2', peerUrl))
  await replica.close()
  return admitted.memberId
}

t.test('restores quorum by resuming a manually added voter that never started', async t => {
  const cluster = await startCluster(t)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  const added = await etcd.addVoter(peerUrl)
  const replica = await startReplica(t, cluster.endpoints)
  t.equal((await replica.join('m9', await freeUrl(), { holdMs: 0 })).kind, 'wait', 'other joiners wait')
  const result = requireMember(await replica.joinWithRetry('m2', peerUrl))
  t.match(result, { memberId: added.id, role: 'voter' })
  await startMember(t, { name: 'm2', peerUrl, initialCluster: result.initialCluster, state: 'existing' })
  await until('quorum is restored', async () => (await etcd.client.put('healed').value('1')).header)
})

t.test('lists the unreachable voters when quorum is lost, and admits the joiner once it is restored', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const replica = await startReplica(t, cluster.endpoints)
  const [, second, third] = cluster.members
  await Promise.all([second!.kill9(), third!.kill9()])
  const peerUrl = await freeUrl()
  const result = await until('the reason is NoQuorum', async () => {
    const attempt = await replica.join('m4', peerUrl, { holdMs: 0 })
    return attempt.kind === 'wait' && attempt.reason === 'NoQuorum' && attempt
  })
  t.match(result.detail, /m[23]/)
  second!.restart()
  third!.restart()
  requireMember(await replica.joinWithRetry('m4', peerUrl))
})

t.test('blocks new joiners while one of three voters is down, until that node rejoins', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const replica = await startReplica(t, cluster.endpoints, { policy: { replaceAfterMs: 2_000 } })
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const failedVoter = cluster.members[2]!
  const oldMember = (await etcd.list()).find(({ name }) => name === failedVoter.name)
  await failedVoter.kill9()
  const result = await until('the reason is MemberDown', async () => {
    const attempt = await replica.join('m4', await freeUrl(), { holdMs: 0 })
    return attempt.kind === 'wait' && attempt.reason === 'MemberDown' && attempt
  })
  t.match(result.detail, failedVoter.name)
  const { name, peerUrl } = failedVoter
  const { memberId, initialCluster } = requireMember(await replica.joinWithRetry(name, peerUrl))
  t.not(memberId, oldMember?.id)
  await startMember(t, { name, peerUrl, initialCluster, state: 'existing' })
  await waitForVoters(etcd, 3)
  requireMember(await replica.joinWithRetry('m4', await freeUrl()))
})

t.test('changes the membership although its own etcd has missed a reconnection', async t => {
  const { mistaken, bystander } = await startMistakenCluster(t)
  const etcd = createRawClient(t, mistaken.clientUrl)
  const replica = await startReplica(t, [mistaken.clientUrl])
  const { memberId: learnerId } = requireMember(await replica.joinWithRetry('m4', await freeUrl()))
  t.equal(await replica.removeMember(learnerId, 'test', 30_000), undefined)

  const { id } = (await etcd.list()).find(({ name }) => name === bystander.name)!
  await t.rejects(etcd.remove(id), /unhealthy cluster/, 'that etcd still refuses')
  t.equal(await replica.removeMember(memberId(id), 'test', 30_000), undefined)
})

t.test('reports an outage while etcd is frozen, and admits the joiner after etcd resumes', async t => {
  const cluster = await startCluster(t)
  const replica = await startReplica(t, cluster.endpoints)
  await cluster.first.freeze()
  const peerUrl = await freeUrl()
  t.equal((await replica.join('m2', peerUrl, { holdMs: 1_000 })).kind, 'wait')
  await until('the replica reports an outage', () => replica.views.outage())
  cluster.first.thaw()
  requireMember(await replica.joinWithRetry('m2', peerUrl))
})

t.test('promotes a learner while one of three voters is frozen', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const replica = await startReplica(t, cluster.endpoints)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  const result = requireMember(await replica.joinWithRetry('m4', peerUrl))
  const joiner = await startMember(t, { name: 'm4', peerUrl, initialCluster: result.initialCluster, state: 'existing' })
  // Let the learner start before freezing the voter, because etcd queries each of its peers on startup.
  await joiner.waitForLog(/starting etcd server|starting member|joined/i)
  const leader = (await replica.views.refresh())?.leader
  const leaderName = replica.views.latest()?.members.find(({ id }) => id === leader)?.name
  await cluster.members.find(({ name }) => name !== 'm1' && name !== leaderName)!.freeze()
  await waitForVoters(etcd, 4)
})

t.test('retains quorum if a learner is killed during startup, wiped and restarted under its old ID', async t => {
  const outcomes: Record<string, number> = {}
  for (let round = 0; round < 20; round++) {
    const cluster = await startCluster(t)
    // An in-flight MemberPromote cannot be canceled, and would turn the wiped learner into a voter. Exclude that
    // unavoidable race by blocking new calls during the kill, and awaiting any earlier call before the wipe.
    let isKilled = false
    let promotion: Promise<unknown> = Promise.resolve()
    const replica = await startReplica(t, cluster.endpoints, {
      wrapDeps: ({ membership, ...deps }) => ({
        ...deps,
        membership: {
          ...membership,
          async promote (...args) {
            if (isKilled) return fail('never-sent', 'the learner was killed')
            const call = membership.promote(...args)
            promotion = call
            return call
          }
        }
      })
    })
    const etcd = createRawClient(t, cluster.first.clientUrl)
    const peerUrl = await freeUrl()
    const { memberId, initialCluster } = requireMember(await replica.joinWithRetry('m2', peerUrl))
    const joiner = await startMember(t, { name: 'm2', peerUrl, initialCluster, state: 'existing' })
    await sleep(100 + round * 10)
    isKilled = true
    await joiner.kill9()
    await promotion
    const wasVoter = (await etcd.list()).some(({ id, isLearner }) => id === memberId && !isLearner)
    if (!wasVoter) await joiner.wipe()
    isKilled = false
    joiner.restart()
    // A wiped learner panics, unless it was killed before receiving any entries, in which case it starts normally.
    const outcome = await until('the joiner is promoted or exits', async () => {
      if (!joiner.running) return 'panic'
      const members = await etcd.list()
      const allAreVoters = members.every(({ isLearner, name }) => !isLearner && name !== '')
      return allAreVoters && (wasVoter ? 'promoted before the kill' : 'promoted after the restart')
    })
    outcomes[outcome] = (outcomes[outcome] ?? 0) + 1
    if (outcome === 'panic') {
      await joiner.wipe()
      const rejoined = requireMember(await replica.joinWithRetry('m2', peerUrl, { dataLost: memberId }))
      t.not(rejoined.memberId, memberId)
      await startMember(t, { name: 'm2', peerUrl, initialCluster: rejoined.initialCluster, state: 'existing' })
    }
    await waitForVoters(etcd, 2)
    await etcd.client.put('alive').value(String(round))
  }
  t.comment(JSON.stringify(outcomes))
})

t.test('evicts a learner whose node was wiped and bootstrapped a separate cluster', async t => {
  const cluster = await startCluster(t)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  const id = await admitLearner(t, cluster.endpoints, peerUrl)
  const initialCluster = [...cluster.initialCluster, `m2=${peerUrl}`]
  const learner = await startMember(t, { name: 'm2', peerUrl, initialCluster, state: 'existing' })
  await learner.ready()
  await learner.kill9()
  await (await startMember(t, { name: 'm2', peerUrl })).ready()
  await startReplica(t, cluster.endpoints, { policy: { startTimeoutMs: 5_000 } })
  await until('the member is removed', async () => (await etcd.list(true)).every(member => member.id !== id))
  await etcd.client.put('alive').value('1')
})

for (const hasStatus of [true, false]) {
  const variant = hasStatus ? 'with Status' : 'without Status, as under k0s'
  t.test(`promotes a partitioned learner only after the partition heals (${variant})`, async t => {
    const first = await startProxy(t, await freeUrl())
    const second = await startProxy(t, await freeUrl())
    const voter = await startMember(t, { name: 'm1', peerUrl: first.url, listenPeerUrl: first.target })
    await voter.ready()
    const etcd = createRawClient(t, voter.clientUrl)
    const id = await admitLearner(t, [voter.clientUrl], second.url)
    const learner = await startMember(t, {
      name: 'm2',
      peerUrl: second.url,
      listenPeerUrl: second.target,
      initialCluster: [voter.initialClusterEntry, `m2=${second.url}`],
      state: 'existing',
      ...hasStatus ? {} : { advertiseClientUrl: voter.clientUrl }
    })
    await learner.ready()
    // etcd considers a learner in sync while it has 90% of the log. Grow the log so that the learner stays above
    // that threshold throughout the partition.
    for (let entry = 0; entry < 300; entry++) await etcd.client.put('entry').value(String(entry))
    for (const proxy of [first, second]) proxy.freeze()
    await startReplica(t, [voter.clientUrl], {
      wrapDeps: deps => ({ ...deps, prober: bypassProxy(deps.prober, second) })
    })
    await sleep(5_000)
    t.ok((await etcd.list(true)).find(member => member.id === id)?.isLearner)
    await etcd.client.put('alive').value('1')
    for (const proxy of [first, second]) proxy.pass()
    await waitForVoters(etcd, 2)
  })
}

/** Returns a prober that connects directly to the peer port behind the proxy. */
function bypassProxy (prober: Prober, { url, target }: Proxy): Prober {
  const withDirectUrls = (member: Member): Member =>
    ({ ...member, peerUrls: member.peerUrls.map(peerUrl => peerUrl === url ? target : peerUrl) })
  return {
    ...prober,
    probe: async (list, timeoutMs) => prober.probe({ ...list, members: list.members.map(withDirectUrls) }, timeoutMs),
    hasLease: async (member, leaseId, timeoutMs) => prober.hasLease(withDirectUrls(member), leaseId, timeoutMs)
  }
}

t.test('completes a join on another replica after the admitting replica crashes', async t => {
  const cluster = await startCluster(t)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const first = await startReplica(t, cluster.endpoints, { policy: { lockTtlMs: 3_000 } })
  const second = await startReplica(t, cluster.endpoints, { policy: { lockTtlMs: 3_000 } })
  const peerUrl = await freeUrl()
  const result = requireMember(await first.joinWithRetry('m2', peerUrl))
  first.crash()
  t.equal(requireMember(await second.joinWithRetry('m2', peerUrl)).memberId, result.memberId)
  await startMember(t, { name: 'm2', peerUrl, initialCluster: result.initialCluster, state: 'existing' })
  await waitForVoters(etcd, 2)
})

t.test('blocks joiners until a NOSPACE alarm is disarmed', async t => {
  const cluster = await startCluster(t)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const replica = await startReplica(t, cluster.endpoints)
  const alarm = { memberID: (await etcd.list())[0]!.id, alarm: 'Nospace' } as const
  await etcd.client.maintenance.alarm({ action: 'Activate', ...alarm })
  const peerUrl = await freeUrl()
  await until('the reason is Alarm', async () => {
    const attempt = await replica.join('m2', peerUrl, { holdMs: 0 })
    return attempt.kind === 'wait' && attempt.reason === 'Alarm'
  })
  await etcd.client.maintenance.alarm({ action: 'Deactivate', ...alarm })
  requireMember(await replica.joinWithRetry('m2', peerUrl))
})

t.test('releases the join lock if an operator removes the pending member', async t => {
  const cluster = await startCluster(t)
  const replica = await startReplica(t, cluster.endpoints)
  const result = requireMember(await replica.join('m2', await freeUrl()))
  const nextJoin = replica.joinWithRetry('m3', await freeUrl())
  await createRawClient(t, cluster.first.clientUrl).remove(result.memberId)
  requireMember(await nextJoin)
})

t.test('grows a cluster whose members all advertise the same client URL, as under k0s', async t => {
  const cluster = await startCluster(t, { size: 3, advertiseSameClientUrl: true })
  const replica = await startReplica(t, [cluster.first.clientUrl])
  t.same(replica.views.latest()?.members.map(({ health }) => health).sort(), ['healthy', 'reachable', 'reachable'])
  const peerUrl = await freeUrl()
  const { initialCluster } = requireMember(await replica.joinWithRetry('m4', peerUrl))
  await startMember(t, {
    name: 'm4',
    peerUrl,
    initialCluster,
    state: 'existing',
    advertiseClientUrl: cluster.first.clientUrl
  })
  await waitForVoters(createRawClient(t, cluster.first.clientUrl), 4)
})

t.test('reports EtcdUnreachable if the only endpoint is a learner', async t => {
  const cluster = await startCluster(t)
  const etcd = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  await etcd.addLearner(peerUrl)
  const initialCluster = [...cluster.initialCluster, `m2=${peerUrl}`]
  const learner = await startMember(t, { name: 'm2', peerUrl, initialCluster, state: 'existing' })
  await learner.ready()
  const replica = await startReplica(t, [learner.clientUrl])
  const result = await replica.join('m3', await freeUrl(), { holdMs: 0 })
  t.match(result, { kind: 'wait', reason: 'EtcdUnreachable', detail: /learner/ })
})

t.test('determines from a removed member\'s data directory whether it was ever promoted', async t => {
  const { first } = await startCluster(t, { extraArgs: ['--snapshot-count=5'] })
  const { client, addLearner, promote, remove } = createRawClient(t, first.clientUrl)
  for (const role of ['learner', 'voter', 'learner initialized from a snapshot']) {
    const peerUrl = await freeUrl()
    const { id } = await addLearner(peerUrl)
    const memberId = BigInt(id).toString(16)
    if (role.includes('snapshot')) {
      // With a shorter log, the leader would replicate the entries instead of sending a snapshot.
      for (let entry = 0; entry < 5_500; entry += 500) {
        await Promise.all(Array.from({ length: 500 }, async () => client.put('key').value(entry)))
      }
    }
    const initialCluster = [first.initialClusterEntry, `m2=${peerUrl}`]
    const member = await startMember(t, { name: 'm2', peerUrl, state: 'existing', initialCluster })
    await until('the member list is stored', async () => {
      return (await readOtherPeerUrls(member.dataDir, memberId)).length > 0
    })
    // After a snapshot, etcd 3.6 does not become ready until the next write.
    await client.put('key').value('')
    await member.ready()
    if (role === 'voter') await until('the member is promoted', async () => promote(id).then(() => true, () => false))
    t.equal(await isMarkedRemoved(first.dataDir, memberId), false)
    await until('the member is removed', async () => remove(id).then(() => true, () => false))
    // Check the remaining voter, because the removed member may never apply its own removal.
    await until('the removal is persisted', async () => isMarkedRemoved(first.dataDir, memberId))
    t.equal(await wasNeverPromoted(member.dataDir, memberId), role !== 'voter', role)
  }
})
