/** Tests adding a learner, replacing a dead voter, and the peer URL checks that precede both. */
import t from 'tap'
import { PLACEHOLDER_ID } from '../../../src/admission/reachability.ts'
import type { JoinRequest } from '../../../src/admission/rules/types.ts'
import { QUEUE_PREFIX } from '../../../src/admission/state/queue.ts'
import { fail, ok } from '../../../src/lib/etcd.ts'
import { findLock, listKeys, requireMemberId, setUp, setUpThreeVoters } from '../support/admission.ts'
import type { Teardown } from '../../support/etcd.ts'
import { insertLearner, markStarted } from '../../support/fake-cluster.ts'
import { fakePeerUrl, policy, request } from '../../support/views.ts'
import { flushPromises } from '../../support/virtual-clock.ts'

const NO_HOLD = { holdMs: 0, signal: new AbortController().signal }

/** Sets up three voters, of which m3 has been unreachable long enough to be replaced. */
async function setUpDeadVoter (t: Teardown): ReturnType<typeof setUpThreeVoters> {
  const fixture = await setUpThreeVoters(t)
  fixture.cluster.peerPorts.set(fixture.m3, 'unreachable')
  await fixture.cluster.clock.advance(policy.replaceAfterMs + 7_000)
  return fixture
}

function requestWithHost (node: string, host: string): JoinRequest {
  const peerUrl = `https://${host}:2380`
  return { node, peerUrl, peerAddress: peerUrl }
}

t.test('adds only one member if the MemberAdd response is lost', async t => {
  const { cluster, join } = await setUp(t)
  cluster.addLearner = async peerUrl => {
    insertLearner(cluster, peerUrl)
    return fail('ambiguous', 'timed out')
  }
  const first = join('a')
  await cluster.clock.advance(1_000)
  const retry = join('a')
  await cluster.clock.advance(1_000)
  t.equal(requireMemberId(retry), requireMemberId(first))
  t.equal(cluster.changes.length, 1)
})

t.test('releases the lock and stops retrying if the client disconnects while etcd stabilizes', async t => {
  const { cluster, join } = await setUp(t)
  cluster.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  const client = new AbortController()
  const call = join('a', { signal: client.signal })
  await cluster.clock.advance(500)
  client.abort()
  await cluster.clock.advance(500)
  t.match(call.result, { kind: 'disconnected' })
  t.notOk(findLock(cluster), 'the lock is released')
  cluster.addLearner = async peerUrl => ok(insertLearner(cluster, peerUrl))
  await cluster.clock.advance(10_000)
  t.equal(cluster.members.length, 1)
})

t.test('adds no member if the client disconnects before MemberAdd', async t => {
  const { cluster, join } = await setUp(t)
  const client = new AbortController()
  join('a', {
    signal: client.signal,
    confirmToken: async () => {
      client.abort()
      await flushPromises()
      return undefined
    }
  })
  await cluster.clock.advance(1_000)
  t.same(cluster.changes, [])
})

t.test('resumes the membership if the client disconnects during MemberAdd', async t => {
  const { cluster, join } = await setUp(t)
  const client = new AbortController()
  cluster.addLearner = async peerUrl => {
    client.abort()
    return ok(insertLearner(cluster, peerUrl))
  }
  t.same(join('a', { signal: client.signal }).result, undefined)
  await cluster.clock.advance(1_000)
  const retry = join('a')
  await cluster.clock.advance(100)
  t.equal(cluster.members.length, 2)
  t.equal(requireMemberId(retry), cluster.members[1]?.id)
})

/** Sets up two voters, of which the second has started within the last second. */
async function setUpRecentJoin (t: Teardown): ReturnType<typeof setUp> {
  const fixture = await setUp(t)
  const call = fixture.join('a')
  await fixture.cluster.clock.advance(100)
  markStarted(fixture.cluster, requireMemberId(call), 'a')
  await fixture.cluster.clock.advance(1_000)
  return fixture
}

t.test('sends no MemberAdd until the previous joiner has been connected for 5 s', async t => {
  const { cluster, join } = await setUpRecentJoin(t)
  const changeCount = cluster.changes.length
  const impatient = join('b', { holdMs: 500 })
  await cluster.clock.advance(1_000)
  t.match(impatient.result, { kind: 'wait', reason: 'Stabilizing' })

  const retry = join('b')
  await cluster.clock.advance(2_900)
  t.equal(cluster.changes.length, changeCount)
  await cluster.clock.advance(200)
  t.match(retry.result, { kind: 'member' })
})

t.test('adds no member if a voter fails while the previous joiner stabilizes', async t => {
  const { cluster, join } = await setUpRecentJoin(t)
  const call = join('b')
  await cluster.clock.advance(1_000)
  cluster.peerPorts.set(cluster.members[1]!.id, 'unreachable')
  await cluster.clock.advance(10_000)
  t.match(call.result, { kind: 'wait', reason: 'MemberDown' })
  t.equal(cluster.members.length, 2)
})

t.test('maps each MemberAdd rejection to a wait reason', async t => {
  const rejections = [
    ['unhealthy', 'etcdserver: unhealthy cluster', 1_000, 'Stabilizing'],
    ['unhealthy', 'etcdserver: unhealthy cluster', 8_000, 'MemberDown'],
    ['overloaded', 'etcdserver: too many requests', 1_000, 'EtcdBusy'],
    ['auth', 'etcdserver: permission denied', 1_000, 'EtcdPermissionDenied']
  ] as const
  for (const [kind, message, holdMs, reason] of rejections) {
    const { cluster, join } = await setUpThreeVoters(t)
    cluster.addLearner = async () => fail(kind, message)
    const call = join('a', { holdMs })
    await cluster.clock.advance(holdMs + 2_000)
    t.match(call.result, { kind: 'wait', reason }, `${message} for ${holdMs} ms`)
    t.ok(cluster.changes.length <= holdMs / 100 + 5, 'retries are rate limited')
  }
})

t.test('does not replace a dead voter that recovers just after the lock is acquired', async t => {
  const { cluster, join, m3 } = await setUpDeadVoter(t)
  const call = join('m3', {
    confirmToken: async () => {
      cluster.peerPorts.set(m3, 'member')
      await cluster.clock.sleep(1_000)
      return undefined
    }
  })
  await cluster.clock.advance(5_000)
  t.match(call.result, { kind: 'refuse', reason: 'AlreadyMember' })
  t.same(cluster.changes, [])
})

t.test('does not replace a dead voter that recovers during the reachability challenge', async t => {
  const { cluster, join, m3 } = await setUpDeadVoter(t)
  cluster.prober.verifyJoiner = async () => {
    if (findLock(cluster) !== undefined) cluster.peerPorts.set(m3, 'member')
    return true
  }
  const call = join({ ...request('m3'), challenge: 'challenge' })
  await cluster.clock.advance(5_000)
  t.match(call.result, { kind: 'refuse', reason: 'AlreadyMember' })
  t.same(cluster.changes, [])
})

t.test('completes a replacement after the request has timed out', async t => {
  const { cluster, join, m3 } = await setUpDeadVoter(t)
  const { addLearner } = cluster
  cluster.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  const call = join('m3', { holdMs: 0 })
  await cluster.clock.advance(6_000)
  t.match(call.result, { reason: 'JoinInProgress', detail: /still admitting m3/ })
  cluster.addLearner = addLearner
  await cluster.clock.advance(1_000)
  t.equal(cluster.changes[0], `remove ${m3}`)
  t.match(cluster.members.at(-1), { isLearner: true, peerUrls: [fakePeerUrl('m3')] })
})

t.test('reports the removal of a replaced voter only once etcd has applied it', async t => {
  const { cluster, join, m3, views } = await setUpDeadVoter(t)
  cluster.removalsToReject = 1
  join('m3')
  await cluster.clock.advance(5_000)
  t.same(cluster.steps.filter(step => step.startsWith('replaced')), [`replaced ${m3}`, `replaced ${m3}`])
  t.same(cluster.reportedChanges.map(({ kind }) => kind), ['removed', 'admitted'])
  t.match(cluster.reportedChanges[0], { member: m3, node: 'm3' })
  t.match(views.latest()?.records.get(m3), { removedAt: String, removedBy: 'm3', message: /joined again/ })
})

t.test('releases the lock if etcd never accepts the replacement', async t => {
  const { cluster, join } = await setUpDeadVoter(t)
  cluster.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  join('m3', { holdMs: 0 })
  await cluster.clock.advance(60_000)
  t.notOk(findLock(cluster))
})

t.test('refuses a peer URL that routes to an existing member', async t => {
  const { cluster, join } = await setUp(t)
  cluster.peerPorts.set(PLACEHOLDER_ID, 'member')
  const call = join('a')
  await cluster.clock.advance(100)
  t.match(call.result, { kind: 'refuse', reason: 'PeerURLInUse', detail: /virtual address/ })
  t.same(cluster.changes, [])
})

t.test('does not refuse a joiner because its evicted etcd still responds', async t => {
  const { cluster, join, removeMember } = await setUp(t)
  const first = join('a')
  await cluster.clock.advance(100)
  void removeMember(requireMemberId(first), 'a test', 0)
  await cluster.clock.advance(2_000)
  cluster.peerPorts.set(PLACEHOLDER_ID, 'member')
  const second = join('a')
  await cluster.clock.advance(2_000)
  t.has(second.result, { kind: 'wait', reason: 'JoinerUnreachable' })
})

t.test('neither admits nor queues an unresolvable host name if --peer-cidr is set', async t => {
  const { cluster, join } = await setUp(t, { policy: { peerCidr: ['10.0.0.0/8'] } })
  const call = join(requestWithHost('a', 'a.invalid'))
  await cluster.clock.advance(100)
  t.match(call.result, { kind: 'wait', reason: 'JoinerUnreachable', detail: /a\.invalid.*--peer-cidr/ })
  t.same(cluster.changes, [])
  t.notOk(findLock(cluster))
  t.same(listKeys(cluster, QUEUE_PREFIX), [])
})

t.test('reports an unreachable joiner, admits others meanwhile, and admits it once it is reachable', async t => {
  const { cluster, gatekeeper, views, join } = await setUp(t)
  const joinRequest = { ...request('a'), challenge: 'challenge' }
  const expected = { reason: 'JoinerUnreachable', detail: /reach .*https:\/\/a\.example/ }
  const keysBefore = cluster.store.keys()
  t.match(await gatekeeper.dryRun(joinRequest), { verdict: expected })
  t.same(cluster.store.keys(), keysBefore, 'a dry run changes nothing')
  const call = join({ ...joinRequest, isWaiting: true })
  await cluster.clock.advance(100)
  t.match(call.result, { kind: 'wait', ...expected })
  t.same(cluster.changes, [])
  t.notOk(findLock(cluster))
  t.same(listKeys(cluster, QUEUE_PREFIX), [])
  t.match((await views.refresh())?.blockedJoiners, [{ node: 'a' }])
  const other = join('b')
  await cluster.clock.advance(100)
  t.match(other.result, { kind: 'member' })

  cluster.members = cluster.members.map(member => ({ ...member, name: member.name || 'b', isLearner: false }))
  cluster.challenges.set(fakePeerUrl('a'), 'challenge')
  const retry = join(joinRequest)
  await cluster.clock.advance(10_000)
  t.match(retry.result, { kind: 'member' })
})

t.test('ignores a failed challenge if the server cannot reach any peer port', async t => {
  const { cluster, join } = await setUp(t)
  cluster.peerPorts.set(cluster.members[0]!.id, 'unreachable')
  cluster.appliedIndexes.set(cluster.members[0]!.id, 1n)
  // The server assumes a firewall once its last contact with a peer port is 10 s old.
  await cluster.clock.advance(15_000)
  const call = join({ ...request('a'), challenge: 'challenge' })
  await cluster.clock.advance(100)
  t.match(call.result, { kind: 'member' })
})

t.test('a dry run reports lost quorum even to an unreachable joiner', async t => {
  const { cluster, gatekeeper } = await setUp(t)
  cluster.noQuorum = true
  await cluster.clock.advance(2_000)
  t.match(await gatekeeper.dryRun({ ...request('a'), challenge: 'challenge' }), { verdict: { reason: 'NoQuorum' } })
})

t.test('treats a host name and its IP address as the same peer URL', async t => {
  const { cluster, gatekeeper, join } = await setUp(t)
  cluster.hosts.set('a.example', '10.0.0.7')
  const first = join('a')
  await cluster.clock.advance(100)
  const [a, b] = [requestWithHost('a', '10.0.0.7'), requestWithHost('b', '10.0.0.7')]
  t.match(await gatekeeper.join(b, NO_HOLD), { kind: 'wait', reason: 'JoinInProgress', detail: /belongs to a,/ })
  t.match(await gatekeeper.join(a, NO_HOLD), {
    kind: 'member',
    memberId: requireMemberId(first),
    initialCluster: [/m1/, 'a=https://10.0.0.7:2380']
  })
  t.match(await gatekeeper.dryRun(b), { verdict: { kind: 'wait' } })
  t.equal(cluster.members.length, 2)
})

t.test('refuses a host name that resolves to a forbidden address', async t => {
  const { cluster, gatekeeper } = await setUp(t)
  cluster.hosts.set('a.example', '169.254.169.254')
  t.match(await gatekeeper.join(request('a'), NO_HOLD), { kind: 'refuse', reason: 'BadPeerAddress' })
  t.match(await gatekeeper.dryRun(request('a')), { verdict: { kind: 'refuse', reason: 'BadPeerAddress' } })
  t.same(cluster.changes, [])
})

t.test('replaces a dead voter whose node rejoins under an alias of its peer URL', async t => {
  const { cluster, join } = await setUpDeadVoter(t)
  cluster.hosts.set('m3.example', '10.0.0.3')
  const call = join(requestWithHost('m3', '10.0.0.3'))
  await cluster.clock.advance(5_000)
  t.match(call.result, { kind: 'member', initialCluster: [/m1/, /m2/, 'm3=https://10.0.0.3:2380'] })
})

t.test('does not replace a dead voter for a joiner that uses the other scheme', async t => {
  const { cluster, join } = await setUpDeadVoter(t)
  const peerUrl = 'http://m3.example:2380'
  cluster.hosts.set('m3.example', '10.0.0.3')
  const call = join(request('m3', { peerUrl, peerAddress: peerUrl }))
  await cluster.clock.advance(5_000)
  t.match(call.result, { kind: 'refuse', reason: 'BadPeerAddress' })
  t.same(cluster.changes, [])
})

t.test('admits only one of two concurrent joiners with equivalent peer URLs', async t => {
  const { cluster, join } = await setUp(t)
  cluster.hosts.set('a.example', '10.0.0.7')
  const [b, a] = [join(requestWithHost('b', '10.0.0.7')), join('a')]
  await cluster.clock.advance(1_000)
  const [admitted, held] = a.result?.kind === 'member' ? [a, b] : [b, a]
  t.match(admitted.result, { kind: 'member' })
  t.equal(held.result, undefined, 'the request is still held')
  markStarted(cluster, requireMemberId(admitted), 'x')
  await cluster.clock.advance(5_000)
  t.match(held.result, { kind: 'refuse', reason: 'PeerURLInUse' })
  t.equal(cluster.members.length, 2)
})

t.test('a request without a hold learns that its peer port drops packets', async t => {
  const { cluster, join } = await setUp(t)
  cluster.prober.verifyJoiner = async (_url, _challenge, timeoutMs) => {
    await cluster.clock.sleep(timeoutMs + 1)
    return false
  }
  const call = join(request('a', { challenge: 'secret' }), { holdMs: 0 })
  await cluster.clock.advance(10_000)
  t.match(call.result, { kind: 'wait', reason: 'JoinerUnreachable' })
})
