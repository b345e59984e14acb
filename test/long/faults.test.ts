/** The admission core over real etcd processes that are killed, frozen, wiped and interfered with. */
import t from 'tap'
import { setTimeout as pause } from 'node:timers/promises'
import { freeUrl } from '../support/free-url.ts'
import type { JoinResult } from '../../src/admission/responses.ts'
import { createRawClient } from '../support/raw-client.ts'
import type { RawClient } from '../support/raw-client.ts'
import { startCluster, startMember } from '../support/etcd.ts'
import { startProxy } from '../support/proxy.ts'
import type { Proxy } from '../support/proxy.ts'
import { fail } from '../../src/admission/ports.ts'
import type { Prober } from '../../src/admission/ports.ts'
import type { Member } from '../../src/admission/rules/types.ts'
import { isMarkedRemoved, readOtherPeerUrls } from '../../src/etcd/storage/local-member.ts'
import { wasNeverPromoted } from '../../src/etcd/storage/wal.ts'
import { startReplica } from '../support/replica.ts'
import { until } from '../support/until.ts'

function member (answer: JoinResult): JoinResult & { kind: 'member' } {
  if (answer.kind !== 'member') throw new Error(JSON.stringify(answer))
  return answer
}

async function voters (etcd: RawClient, number: number): Promise<void> {
  await until(`there are ${number} voters`, async () => {
    const members = await etcd.list(true)
    return members.length === number && members.every(({ isLearner, name }) => !isLearner && name !== '')
  })
}

t.test('an unstarted voter, added by hand, costs the quorum; its joiner is answered, and restores it', async t => {
  const cluster = await startCluster(t)
  const truth = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  const added = await truth.addVoter(peerUrl)
  const replica = await startReplica(t, cluster.endpoints)
  t.equal((await replica.join('m9', await freeUrl(), { holdMs: 0 })).kind, 'wait', 'nobody else is let in')
  const answer = member(await replica.joinWithRetry('m2', peerUrl))
  t.match(answer, { memberId: added.id, role: 'voter' })
  await startMember(t, { name: 'm2', peerUrl, initialCluster: answer.initialCluster, state: 'existing' })
  await until('there is a quorum again', async () => (await truth.client.put('healed').value('1')).header)
})

t.test('without a quorum joiners wait, are told who is missing, and are let in when it is back', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const replica = await startReplica(t, cluster.endpoints)
  const [, second, third] = cluster.members
  await Promise.all([second!.kill9(), third!.kill9()])
  const peerUrl = await freeUrl()
  const answer = await until('the reason is NoQuorum', async () => {
    const given = await replica.join('m4', peerUrl, { holdMs: 0 })
    return given.kind === 'wait' && given.reason === 'NoQuorum' && given
  })
  t.match(answer.detail, /m[23]/)
  second!.restart()
  third!.restart()
  member(await replica.joinWithRetry('m4', peerUrl))
})

t.test('a dead voter of three keeps newcomers out until its own node joins again and replaces it', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const replica = await startReplica(t, cluster.endpoints, { policy: { replaceAfterMs: 2_000 } })
  const truth = createRawClient(t, cluster.first.clientUrl)
  const dead = cluster.members[2]!
  const before = (await truth.list()).find(({ name }) => name === dead.name)
  await dead.kill9()
  const answer = await until('it is seen as dead', async () => {
    const given = await replica.join('m4', await freeUrl(), { holdMs: 0 })
    return given.kind === 'wait' && given.reason === 'MemberDown' && given
  })
  t.match(answer.detail, dead.name)
  const { name, peerUrl } = dead
  const { memberId, initialCluster } = member(await replica.joinWithRetry(name, peerUrl))
  t.not(memberId, before?.id)
  await startMember(t, { name, peerUrl, initialCluster, state: 'existing' })
  await voters(truth, 3)
  member(await replica.joinWithRetry('m4', await freeUrl()))
})

t.test('an etcd that hangs is told from one that lives, and the join goes on when it wakes', async t => {
  const cluster = await startCluster(t)
  const replica = await startReplica(t, cluster.endpoints)
  await cluster.first.freeze()
  const peerUrl = await freeUrl()
  t.equal((await replica.join('m2', peerUrl, { holdMs: 1_000 })).kind, 'wait')
  await until('it is not taken for one that answers', () => replica.views.outage())
  cluster.first.thaw()
  member(await replica.joinWithRetry('m2', peerUrl))
})

t.test('a voter that hangs does not keep a learner from being promoted', async t => {
  const cluster = await startCluster(t, { size: 3 })
  const replica = await startReplica(t, cluster.endpoints)
  const truth = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  const answer = member(await replica.joinWithRetry('m4', peerUrl))
  const joiner = await startMember(t, { name: 'm4', peerUrl, initialCluster: answer.initialCluster, state: 'existing' })
  // The learner has to start before the voter is frozen, because a starting etcd asks each of its peers.
  await joiner.waitForLog(/starting etcd server|starting member|joined/i)
  const leader = (await replica.views.refresh())?.leader
  const leaderName = replica.views.latest()?.members.find(({ id }) => id === leader)?.name
  await cluster.members.find(({ name }) => name !== 'm1' && name !== leaderName)!.freeze()
  await voters(truth, 4)
})

t.test('a learner killed at any moment, wiped and restarted under its old ID never costs the quorum', async t => {
  const ends: Record<string, number> = {}
  for (let round = 0; round < 20; round++) {
    const cluster = await startCluster(t)
    // A promotion that is under way when the learner dies cannot be called back, and the wiped member would be a voter.
    // So none is sent after the death, and one that was sent before is awaited.
    let isDead = false
    let promotion: Promise<unknown> = Promise.resolve()
    const replica = await startReplica(t, cluster.endpoints, {
      wrapDeps: ({ membership, ...world }) => ({
        ...world,
        membership: {
          ...membership,
          async promote (...args) {
            if (isDead) return fail('never-sent', 'it has just died')
            const call = membership.promote(...args)
            promotion = call
            return call
          }
        }
      })
    })
    const truth = createRawClient(t, cluster.first.clientUrl)
    const peerUrl = await freeUrl()
    const { memberId, initialCluster } = member(await replica.joinWithRetry('m2', peerUrl))
    const joiner = await startMember(t, { name: 'm2', peerUrl, initialCluster, state: 'existing' })
    await pause(100 + round * 10)
    isDead = true
    await joiner.kill9()
    await promotion
    const wasVoter = (await truth.list()).some(({ id, isLearner }) => id === memberId && !isLearner)
    if (!wasVoter) await joiner.wipe()
    isDead = false
    joiner.restart()
    // A wiped learner panics, unless the leader had not sent it anything yet: then it starts as if for the first time.
    const end = await until('it is a voter, or has ended', async () => {
      if (!joiner.running) return 'panic'
      const members = await truth.list()
      const areVoters = members.every(({ isLearner, name }) => !isLearner && name !== '')
      return areVoters && (wasVoter ? 'was a voter' : 'a voter')
    })
    ends[end] = (ends[end] ?? 0) + 1
    if (end === 'panic') {
      await joiner.wipe()
      const again = member(await replica.joinWithRetry('m2', peerUrl, { dataLost: memberId }))
      t.not(again.memberId, memberId)
      await startMember(t, { name: 'm2', peerUrl, initialCluster: again.initialCluster, state: 'existing' })
    }
    await voters(truth, 2)
    await truth.client.put('alive').value(String(round))
  }
  t.comment(JSON.stringify(ends))
})

t.test('a learner whose node was wiped and has begun a cluster of its own is not promoted, but removed', async t => {
  const cluster = await startCluster(t)
  const truth = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  const { id } = await truth.addLearner(peerUrl)
  const initialCluster = [...cluster.initialCluster, `m2=${peerUrl}`]
  const learner = await startMember(t, { name: 'm2', peerUrl, initialCluster, state: 'existing' })
  await learner.ready()
  await learner.kill9()
  await (await startMember(t, { name: 'm2', peerUrl })).ready()
  await startReplica(t, cluster.endpoints, { policy: { startTimeoutMs: 5_000 } })
  await until('it is removed', async () => (await truth.list(true)).every(member => member.id !== id))
  await truth.client.put('alive').value('1')
})

for (const hasStatus of [true, false]) {
  const who = hasStatus ? 'a learner' : 'a learner of k0s, which tells us nothing of its log,'
  t.test(`${who} that answers us, but is cut off from the voters, is promoted only when it is back`, async t => {
    const [first, second] = [await startProxy(t, await freeUrl()), await startProxy(t, await freeUrl())]
    const voter = await startMember(t, { name: 'm1', peerUrl: first.url, listenPeerUrl: first.target })
    await voter.ready()
    const truth = createRawClient(t, voter.clientUrl)
    const { id } = await truth.addLearner(second.url)
    const learner = await startMember(t, {
      name: 'm2',
      peerUrl: second.url,
      listenPeerUrl: second.target,
      initialCluster: [voter.initialClusterEntry, `m2=${second.url}`],
      state: 'existing',
      ...hasStatus ? {} : { advertiseClientUrl: voter.clientUrl }
    })
    await learner.ready()
    // etcd calls a learner in sync while it has nine tenths of the log. After so many entries it remains in sync to
    // etcd, although the next ones do not reach it.
    for (let entry = 0; entry < 300; entry++) await truth.client.put('entry').value(String(entry))
    for (const proxy of [first, second]) proxy.freeze()
    await startReplica(t, [voter.clientUrl], { wrapDeps: world => ({ ...world, prober: around(world.prober, second) }) })
    await pause(5_000)
    t.ok((await truth.list(true)).find(member => member.id === id)?.isLearner)
    await truth.client.put('alive').value('1')
    for (const proxy of [first, second]) proxy.pass()
    await voters(truth, 2)
  })
}

/** Reaches the peer port behind the proxy by another way. */
function around (prober: Prober, { url, target }: Proxy): Prober {
  const direct = (member: Member): Member =>
    ({ ...member, peerUrls: member.peerUrls.map(peerUrl => peerUrl === url ? target : peerUrl) })
  return {
    ...prober,
    probe: async (list, timeoutMs) => prober.probe({ ...list, members: list.members.map(direct) }, timeoutMs),
    hasLease: async (member, leaseId, timeoutMs) => prober.hasLease(direct(member), leaseId, timeoutMs)
  }
}

t.test('a replica that vanishes in the middle of a join is no harm: another one finishes it', async t => {
  const cluster = await startCluster(t)
  const truth = createRawClient(t, cluster.first.clientUrl)
  const first = await startReplica(t, cluster.endpoints, { policy: { lockTtlMs: 3_000 } })
  const second = await startReplica(t, cluster.endpoints, { policy: { lockTtlMs: 3_000 } })
  const peerUrl = await freeUrl()
  const answer = member(await first.joinWithRetry('m2', peerUrl))
  first.crash()
  t.equal(member(await second.joinWithRetry('m2', peerUrl)).memberId, answer.memberId)
  await startMember(t, { name: 'm2', peerUrl, initialCluster: answer.initialCluster, state: 'existing' })
  await voters(truth, 2)
})

t.test('a NOSPACE alarm keeps joiners out with that reason until it is cleared', async t => {
  const cluster = await startCluster(t)
  const truth = createRawClient(t, cluster.first.clientUrl)
  const replica = await startReplica(t, cluster.endpoints)
  const alarm = { memberID: (await truth.list())[0]!.id, alarm: 'Nospace' } as const
  await truth.client.maintenance.alarm({ action: 'Activate', ...alarm })
  const peerUrl = await freeUrl()
  await until('the alarm is the reason', async () => {
    const given = await replica.join('m2', peerUrl, { holdMs: 0 })
    return given.kind === 'wait' && given.reason === 'Alarm'
  })
  await truth.client.maintenance.alarm({ action: 'Deactivate', ...alarm })
  member(await replica.joinWithRetry('m2', peerUrl))
})

t.test('a pending member that is removed by hand frees the slot', async t => {
  const cluster = await startCluster(t)
  const replica = await startReplica(t, cluster.endpoints)
  const answer = member(await replica.join('m2', await freeUrl()))
  const next = replica.joinWithRetry('m3', await freeUrl())
  await createRawClient(t, cluster.first.clientUrl).remove(answer.memberId)
  member(await next)
})

t.test('members that all advertise one client URL, as in k0s, are told apart and grown', async t => {
  const cluster = await startCluster(t, { size: 3, advertiseSameClientUrl: true })
  const replica = await startReplica(t, [cluster.first.clientUrl])
  t.same(replica.views.latest()?.members.map(({ health }) => health).sort(), ['healthy', 'reachable', 'reachable'])
  const peerUrl = await freeUrl()
  const { initialCluster } = member(await replica.joinWithRetry('m4', peerUrl))
  await startMember(t, {
    name: 'm4',
    peerUrl,
    initialCluster,
    state: 'existing',
    advertiseClientUrl: cluster.first.clientUrl
  })
  await voters(createRawClient(t, cluster.first.clientUrl), 4)
})

t.test('an endpoint that is a learner is not used, and the replica says so', async t => {
  const cluster = await startCluster(t)
  const truth = createRawClient(t, cluster.first.clientUrl)
  const peerUrl = await freeUrl()
  await truth.addLearner(peerUrl)
  const initialCluster = [...cluster.initialCluster, `m2=${peerUrl}`]
  const learner = await startMember(t, { name: 'm2', peerUrl, initialCluster, state: 'existing' })
  await learner.ready()
  const lost = await startReplica(t, [learner.clientUrl])
  const answer = await lost.join('m3', await freeUrl(), { holdMs: 0 })
  t.match(answer, { kind: 'wait', reason: 'EtcdUnreachable', detail: /learner/ })
})

t.test('the data of a removed member says whether it was a learner', async t => {
  const { first } = await startCluster(t, { extraArgs: ['--snapshot-count=5'] })
  const { client, addLearner, promote, remove } = createRawClient(t, first.clientUrl)
  for (const role of ['learner', 'voter', 'learner that began with a snapshot']) {
    const peerUrl = await freeUrl()
    const { id } = await addLearner(peerUrl)
    const memberId = BigInt(id).toString(16)
    if (role.includes('snapshot')) {
      // Fewer are sent one by one.
      for (let entry = 0; entry < 5_500; entry += 500) {
        await Promise.all(Array.from({ length: 500 }, async () => client.put('key').value(entry)))
      }
    }
    const initialCluster = [first.initialClusterEntry, `m2=${peerUrl}`]
    const member = await startMember(t, { name: 'm2', peerUrl, state: 'existing', initialCluster })
    await until('it has the members', async () => (await readOtherPeerUrls(member.dataDir, memberId)).length > 0)
    // After a snapshot, etcd 3.6 is not ready before something else is written.
    await client.put('key').value('')
    await member.ready()
    if (role === 'voter') await until('it is promoted', async () => promote(id).then(() => true, () => false))
    t.equal(await isMarkedRemoved(first.dataDir, memberId), false)
    await until('it is removed', async () => remove(id).then(() => true, () => false))
    // The removed member itself may not have heard of it.
    await until('the others have noted it', async () => isMarkedRemoved(first.dataDir, memberId))
    t.equal(await wasNeverPromoted(member.dataDir, memberId), role !== 'voter', role)
  }
})
