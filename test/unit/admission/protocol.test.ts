/** The gatekeeper and the attendant, over an in-memory etcd and a clock that the test moves. */
import t from 'tap'
import type { JoinResult, HoldOptions } from '../../../src/admission/responses.ts'
import { fail, ok } from '../../../src/admission/ports.ts'
import type { Policy } from '../../../src/admission/rules/policy.ts'
import { memberId } from '../../../src/admission/rules/types.ts'
import type { JoinRequest, MemberId, WaitReason } from '../../../src/admission/rules/types.ts'
import { startAdmission } from '../../../src/admission/start.ts'
import type { AdmissionService } from '../../../src/admission/start.ts'
import type { Teardown } from '../../support/etcd.ts'
import { insertLearner, createFakeCluster, markStarted } from '../../support/fake-cluster.ts'
import type { FakeCluster } from '../../support/fake-cluster.ts'
import { fakePeerUrl, policy, request, voter } from '../../support/views.ts'
import { flushPromises } from '../../support/virtual-clock.ts'

interface Asked {
  answer: JoinResult | undefined
  failure?: unknown
}

interface Site {
  readonly world: FakeCluster
  readonly admission: AdmissionService
  /** Asks, and keeps the answer when it comes. */
  ask: (joiner: string | JoinRequest, options?: Partial<HoldOptions>) => Asked
}

async function site (t: Teardown, chosen: Partial<Policy> = {}): Promise<Site> {
  return serve(t, 'r1', createFakeCluster([voter('m1')]), chosen)
}

/** A server of this world. */
async function serve (t: Teardown, id: string, world: FakeCluster, chosen: Partial<Policy> = {}): Promise<Site> {
  const replica = { id, address: '', version: '', caFingerprint: '' }
  const admission = await startAdmission(world, { ...policy, ...chosen }, replica)
  t.teardown(async () => {
    admission.gatekeeper.drain()
    const closing = admission.close()
    await world.clock.advance(60_000)
    await closing
  })
  return {
    world,
    admission,
    ask (joiner, options) {
      const asked: Asked = { answer: undefined }
      const joinRequest = typeof joiner === 'string' ? request(joiner) : joiner
      const hangUp = new AbortController().signal
      void admission.gatekeeper.join(joinRequest, { holdMs: 8_000, signal: hangUp, ...options }).then(
        answer => { asked.answer = answer },
        (error: unknown) => { asked.failure = error }
      )
      return asked
    }
  }
}

/** m1, m2 and m3; `third` is the last one's ID. */
async function siteOfThree (t: Teardown): Promise<Site & { readonly third: MemberId }> {
  const found = await site(t)
  const third = voter('m3')
  found.world.members.push(voter('m2'), third)
  return { ...found, third: third.id }
}

/** m3 has been silent for long enough to be replaced. */
async function siteWithDeadVoter (t: Teardown): ReturnType<typeof siteOfThree> {
  const found = await siteOfThree(t)
  found.world.peerPorts.set(found.third, 'unreachable')
  await found.world.clock.advance(policy.replaceAfterMs + 7_000)
  return found
}

/** A join request whose peer URL has an IP address instead of a host name. */
function requestFrom (node: string, address: string): JoinRequest {
  const peerUrl = `https://${address}:2380`
  return { node, peerUrl, peerAddress: peerUrl }
}

function idIn (asked: Asked): MemberId {
  if (asked.answer?.kind !== 'member') throw new Error(`no member: ${JSON.stringify(asked.answer)}`)
  return asked.answer.memberId
}

t.test('the next joiner is let in when the one before has become a voter, and not earlier', async t => {
  const { world, ask } = await site(t)
  const first = ask('a')
  await world.clock.advance(10)
  const second = ask('b')
  await world.clock.advance(5_000)
  t.match(first.answer, {
    kind: 'member',
    role: 'learner',
    initialCluster: [`m1=${fakePeerUrl('m1')}`, `a=${fakePeerUrl('a')}`]
  })
  t.equal(second.answer, undefined, 'held')
  markStarted(world, idIn(first), 'a')
  await world.clock.advance(1_000)
  t.match(second.answer, { kind: 'member' })
  t.same(world.changes, [`add ${fakePeerUrl('a')}`, `promote ${idIn(first)}`, `add ${fakePeerUrl('b')}`])
})

t.test('one that must wait is told so when its time is over, by whom, and when to come back', async t => {
  const { world, ask } = await site(t)
  ask('a')
  await world.clock.advance(10)
  const [held, quick] = [ask('b'), ask('c', { holdMs: 0 })]
  await world.clock.advance(1)
  t.match(quick.answer, {
    kind: 'wait',
    reason: 'JoinInProgress',
    retryAfterSeconds: Number,
    joinStatus: { pending: { node: 'a' }, line: { position: 1, length: 2 } }
  })
  await world.clock.advance(7_990)
  t.equal(held.answer, undefined)
  await world.clock.advance(10)
  t.match(held.answer, { kind: 'wait', reason: 'JoinInProgress' })
})

t.test('a lost reply of MemberAdd is resolved from the member list: one joiner, one membership', async t => {
  const { world, ask } = await site(t)
  world.addLearner = async peerUrl => {
    insertLearner(world, peerUrl)
    return fail('ambiguous', 'no answer')
  }
  const first = ask('a')
  await world.clock.advance(1_000)
  const again = ask('a')
  await world.clock.advance(1_000)
  t.equal(idIn(again), idIn(first))
  t.equal(world.changes.length, 1)
})

t.test('a client that hangs up while etcd settles leaves nothing behind', async t => {
  const { world, ask } = await site(t)
  world.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  const client = new AbortController()
  const asked = ask('a', { signal: client.signal })
  await world.clock.advance(500)
  client.abort()
  await world.clock.advance(500)
  t.match(asked.answer, { kind: 'disconnected' })
  t.notOk(world.store.keys().some(({ key }) => key === 'slot'), 'the slot is free')
  world.addLearner = async peerUrl => ok(insertLearner(world, peerUrl))
  await world.clock.advance(10_000)
  t.equal(world.members.length, 1)
})

t.test('a client that hangs up before MemberAdd was sent adds nothing', async t => {
  const { world, ask } = await site(t)
  const client = new AbortController()
  ask('a', {
    signal: client.signal,
    redeemToken: async () => {
      client.abort()
      await flushPromises()
      return undefined
    }
  })
  await world.clock.advance(1_000)
  t.same(world.changes, [])
})

t.test('a client that hangs up when the member is there already finds it again', async t => {
  const { world, ask } = await site(t)
  const client = new AbortController()
  world.addLearner = async peerUrl => {
    client.abort()
    return ok(insertLearner(world, peerUrl))
  }
  t.same(ask('a', { signal: client.signal }).answer, undefined)
  await world.clock.advance(1_000)
  const again = ask('a')
  await world.clock.advance(100)
  t.equal(world.members.length, 2)
  t.equal(idIn(again), world.members[1]?.id)
})

t.test('an etcd that answers nothing keeps no client longer than a second over its time', async t => {
  const { world, ask } = await site(t)
  const silence = new Promise<never>(() => undefined)
  world.addLearner = () => silence
  const asked = ask('a')
  await world.clock.advance(9_000)
  t.match(asked.answer, { kind: 'wait', retryAfterSeconds: Number })
})

t.test('a shutdown answers held requests at once', async t => {
  const { world, admission, ask } = await site(t)
  ask('a')
  await world.clock.advance(10)
  const held = ask('b')
  await world.clock.advance(100)
  admission.gatekeeper.drain()
  await world.clock.advance(0)
  t.match(held.answer, { kind: 'wait', reason: 'JoinInProgress', retryAfterSeconds: 1 })
})

t.test('and tells them what kept them waiting, though it cuts a reading short', async t => {
  const { world, admission, ask } = await site(t)
  ask('a')
  await world.clock.advance(10)
  const held = ask('b')
  world.readLatencyMs = 60_000
  await world.clock.advance(200)
  const closing = admission.close()
  await flushPromises()
  admission.gatekeeper.drain()
  await world.clock.advance(0)
  t.match(held.answer, { kind: 'wait', reason: 'JoinInProgress' })
  await closing
})

t.test('of those that wait the oldest is next, whoever asked last', async t => {
  const { world, ask } = await site(t)
  const first = ask('a')
  await world.clock.advance(10)
  const waiting = []
  for (const node of ['b', 'c', 'd']) {
    waiting.push(ask(node, { holdMs: 60_000 }))
    await world.clock.advance(200)
  }
  markStarted(world, idIn(first), 'a')
  for (const asked of waiting) {
    await world.clock.advance(2_000)
    markStarted(world, idIn(asked), 'x')
  }
  const added = world.changes.filter(change => change.startsWith('add'))
  t.same(added, ['a', 'b', 'c', 'd'].map(node => `add ${fakePeerUrl(node)}`))
})

t.test('also where the others wait at another server', async t => {
  const { world, ask } = await site(t)
  const other = await serve(t, 'r2', world)
  const first = ask('a')
  await world.clock.advance(30)
  const older = other.ask('b', { holdMs: 60_000 })
  await world.clock.advance(200)
  const younger = ask('c', { holdMs: 60_000 })
  await world.clock.advance(200)
  markStarted(world, idIn(first), 'a')
  await world.clock.advance(2_000)
  t.match(older.answer, { kind: 'member' })
  t.equal(younger.answer, undefined)
})

t.test('a joiner that never starts, and asks again at once, lets those go first that only sleep', async t => {
  for (const comesAgain of [true, false]) {
    const { world, ask } = await site(t)
    ask('a')
    await world.clock.advance(policy.startTimeoutMs - 1_000)
    ask('b', { holdMs: 0 })
    await world.clock.advance(10_000)
    const again = ask('a', { holdMs: 60_000 })
    await world.clock.advance(10_000)
    t.equal(again.answer, undefined)
    if (comesAgain) {
      const sleeper = ask('b')
      await world.clock.advance(100)
      t.match(sleeper.answer, { kind: 'member' })
    } else {
      const place = world.store.keys().find(({ key, value }) => key.startsWith('line/') && value.includes('"b"'))
      world.store.expire(place!.leaseId)
      await world.clock.advance(2_000)
      t.match(again.answer, { kind: 'member' }, 'but waits for nobody who comes no more')
    }
  }
})

t.test('a token whose joiners never start does not keep those with other tokens out', async t => {
  const { world, ask } = await site(t)
  const withToken = (node: string, id: string): JoinRequest =>
    request(node, { token: { id, node: undefined, uses: undefined } })
  ask(withToken('a', 'bad'))
  await world.clock.advance(100)
  const holdMs = 2 * policy.startTimeoutMs
  const more = ask(withToken('b', 'bad'), { holdMs })
  await world.clock.advance(100)
  const other = ask(withToken('c', 'good'), { holdMs })
  await world.clock.advance(policy.startTimeoutMs + 10_000)
  t.match(other.answer, { kind: 'member' })
  markStarted(world, idIn(other), 'c')
  await world.clock.advance(5_000)
  t.match(more.answer, { kind: 'member' })
})

t.test('whoever names the address of another host keeps that out only until its own join has failed', async t => {
  const { world, ask } = await site(t)
  ask(request('thief', { peerUrl: fakePeerUrl('a'), peerAddress: fakePeerUrl('a') }))
  await world.clock.advance(100)
  const owner = ask('a', { holdMs: 2 * policy.startTimeoutMs })
  await world.clock.advance(policy.startTimeoutMs + 10_000)
  t.match(owner.answer, { kind: 'member' })
})

t.test('an unattended member is adopted; one that never starts is evicted, and the next one comes in', async t => {
  const { world, ask } = await site(t)
  const orphan = insertLearner(world, fakePeerUrl('orphan'))
  await world.clock.advance(6_000)
  t.ok(world.store.keys().some(({ key }) => key === 'slot'), 'it is attended')
  await world.clock.advance(policy.startTimeoutMs - 10_000)
  const next = ask('b', { holdMs: 60_000 })
  t.equal(world.members.length, 2, 'not before its time')
  await world.clock.advance(20_000)
  t.match(next.answer, { kind: 'member' })
  t.equal(world.changes[0], `remove ${orphan}`)
})

t.test('the time in which its server stood still is not held against a joiner', async t => {
  const { world, ask } = await site(t, { startTimeoutMs: 9_000 })
  world.appliedIndexes.set(world.members[0]!.id, 1n)
  const asked = ask('m2')
  await world.clock.advance(1_000)
  const id = idIn(asked)
  world.peerPorts.set(id, 'uninitialized')
  world.readLatencyMs = 8_000
  await world.clock.advance(1_000)
  world.readLatencyMs = 0
  await world.clock.advance(8_000)
  t.same(world.changes, [`add ${fakePeerUrl('m2')}`])
  await world.clock.advance(6_000)
  t.equal(world.changes.at(-1), `remove ${id}`, 'but what it had of it does count')
})

// It may be on a wiped disk, and about to panic.
t.test('a learner that answers without proof that it has the cluster\'s data is not promoted', async t => {
  for (const peer of ['uninitialized', 'unidentified'] as const) {
    const { world, ask } = await site(t)
    const asked = ask('a')
    await world.clock.advance(100)
    world.peerPorts.set(idIn(asked), peer)
    markStarted(world, idIn(asked), 'a')
    const before = world.store.keys().find(({ key }) => key === 'slot')!.modRevision
    await world.clock.advance(10_000)
    t.notOk(world.changes.some(change => change.startsWith('promote')), peer)
    t.ok(world.store.keys().find(({ key }) => key === 'slot')!.modRevision - before < 10n, 'and is no load on etcd')
  }
})

t.test('nor one to which no entry could be sent', async t => {
  const { world, ask } = await site(t)
  const asked = ask('a')
  await world.clock.advance(100)
  world.store.injectFaults((_call, txn) => {
    const putsSlot = txn?.success.some(op => op.op === 'put' && op.key === 'slot') === true
    return putsSlot ? fail('ambiguous', 'no answer') : undefined
  })
  markStarted(world, idIn(asked), 'a')
  await world.clock.advance(5_000)
  t.notOk(world.changes.some(change => change.startsWith('promote')))
})

t.test('nor one that answers us, but that no entry of the voters reaches any more', async t => {
  const { world, ask } = await site(t)
  const asked = ask('a')
  await world.clock.advance(100)
  world.appliedIndexes.set(world.members[0]!.id, 308n).set(idIn(asked), 306n)
  markStarted(world, idIn(asked), 'a')
  await world.clock.advance(10_000)
  t.notOk(world.changes.some(change => change.startsWith('promote')))
  world.appliedIndexes.set(idIn(asked), 400n)
  await world.clock.advance(3_000)
  t.ok(world.changes.some(change => change.startsWith('promote')), 'once it is back')
})

t.test('nor one that answers us, but hears nothing of the voters, where its Status cannot be read', async t => {
  const { world, ask } = await site(t)
  const asked = ask('a')
  await world.clock.advance(100)
  world.partitioned.add(idIn(asked))
  markStarted(world, idIn(asked), 'a')
  await world.clock.advance(10_000)
  t.notOk(world.changes.some(change => change.startsWith('promote')))
  world.partitioned.clear()
  await world.clock.advance(3_000)
  t.ok(world.changes.some(change => change.startsWith('promote')), 'once it is back')
})

t.test('whoever waits is told why the one before it is no voter yet', async t => {
  const { world, ask } = await site(t)
  const refusals = {
    'etcdserver: can only promote a learner member which is in sync with leader':
      ['not-in-sync', /a is joining.*is still catching up with the leader/],
    'etcdserver: re-configuration failed due to not enough started members':
      ['not-enough-started', /etcd 3\.4\.0 to 3\.4\.3.*upgrade it/]
  } as const
  const first = ask('a')
  await world.clock.advance(100)
  markStarted(world, idIn(first), 'a')
  for (const [message, [kind, told]] of Object.entries(refusals)) {
    world.promote = async () => fail(kind, message)
    await world.clock.advance(5_000)
    const next = ask('b', { holdMs: 0 })
    await world.clock.advance(1)
    t.match(next.answer, { kind: 'wait', reason: 'JoinInProgress', detail: told })
  }
})

t.test('a refusal of etcd is called what it is', async t => {
  const refusals = [
    ['unhealthy', 'etcdserver: unhealthy cluster', 1_000, 'Stabilizing'],
    ['unhealthy', 'etcdserver: unhealthy cluster', 8_000, 'MemberDown'],
    ['overloaded', 'etcdserver: too many requests', 1_000, 'EtcdBusy'],
    ['auth', 'etcdserver: permission denied', 1_000, 'EtcdPermissionDenied']
  ] as const
  for (const [kind, message, holdMs, reason] of refusals) {
    const { world, ask } = await siteOfThree(t)
    world.addLearner = async () => fail(kind, message)
    const asked = ask('a', { holdMs })
    await world.clock.advance(holdMs + 2_000)
    t.match(asked.answer, { kind: 'wait', reason }, `${message} for ${holdMs} ms`)
    t.ok(world.changes.length <= holdMs / 100 + 5, 'and etcd is not asked without end')
  }
})

t.test('an etcd that wants a user is not said to have no quorum', async t => {
  const { world, ask, admission } = await site(t)
  world.authError = 'etcdserver: user name is empty'
  await world.clock.advance(2_000)
  const asked = ask('a', { holdMs: 0 })
  await world.clock.advance(1)
  t.match(asked.answer, { kind: 'wait', reason: 'EtcdPermissionDenied', detail: /--etcd-username/ })
  t.match(admission.views.outage(), { reason: 'EtcdPermissionDenied' })
})

t.test('files that cannot be read keep nobody else out', async t => {
  const { world, ask } = await site(t)
  const hung = ask('a', { prepare: () => new Promise(() => undefined) })
  await world.clock.advance(1_000)
  t.notOk(world.store.keys().some(({ key }) => key === 'slot'), 'the slot is not held meanwhile')
  await world.clock.advance(9_000)
  t.match(hung.failure, { message: /could not be read in time/ })
  const broken = ask('b', { prepare: async () => { throw new Error('EMFILE') } })
  await world.clock.advance(100)
  t.match(broken.failure, { message: 'EMFILE' })
  const next = ask('c')
  await world.clock.advance(1_000)
  t.match(next.answer, { kind: 'member' })
})

t.test('a dead voter that comes back to life before its removal is not removed', async t => {
  const { world, ask, third } = await siteWithDeadVoter(t)
  const asked = ask('m3', {
    redeemToken: async () => {
      world.peerPorts.set(third, 'member')
      await world.clock.sleep(1_000)
      return undefined
    }
  })
  await world.clock.advance(5_000)
  t.match(asked.answer, { kind: 'refuse', reason: 'AlreadyMember' })
  t.same(world.changes, [])
})

t.test('nor one that comes back while the server looks for the joiner', async t => {
  const { world, ask, third } = await siteWithDeadVoter(t)
  world.challenges.get = () => {
    world.peerPorts.set(third, 'member')
    return 'mine'
  }
  const asked = ask({ ...request('m3'), challenge: 'mine' })
  await world.clock.advance(5_000)
  t.match(asked.answer, { kind: 'refuse', reason: 'AlreadyMember' })
  t.same(world.changes, [])
})

t.test('a reading that was under way when the member was added does not end its join', async t => {
  const { world, admission, ask } = await site(t)
  world.readLatencyMs = 90
  // A reading begins as the member is being added, and its answer comes afterwards.
  world.addLearner = async peerUrl => {
    void admission.views.refresh()
    for (let turn = 0; turn < 20; turn++) await Promise.resolve()
    return ok(insertLearner(world, peerUrl))
  }
  const asked = ask('a')
  await world.clock.advance(5_000)
  t.equal(world.store.calls.filter(call => call === 'leaseRevoke').length, 0, 'the slot was never given back')
  t.match(asked.answer, { kind: 'member' })
})

t.test('a change that comes while the cluster is read does not wait until a resting server looks again', async t => {
  const { world, admission } = await site(t)
  await world.clock.advance(6_000)
  world.readLatencyMs = 90
  void admission.views.refresh()
  await world.clock.advance(50)
  const value = JSON.stringify({ node: 'a', peerAddress: fakePeerUrl('a'), replica: 'other', since: '' })
  await world.store.txn({ compare: [], success: [{ op: 'put', key: 'line/a', value }] }, { timeoutMs: 1_000 })
  await world.clock.advance(1_500)
  t.equal(admission.views.latest()?.queue.length, 1)
})

t.test('nobody is let in at an address where a member answers already', async t => {
  const { world, ask } = await site(t)
  world.peerPorts.set(memberId('0'), 'member')
  const asked = ask('a')
  await world.clock.advance(100)
  t.match(asked.answer, { kind: 'refuse', reason: 'PeerURLInUse', detail: /virtual address/ })
  t.same(world.changes, [])
})

t.test('a joiner whose data is lost gets a new membership', async t => {
  const { world, ask } = await site(t)
  const secretHash = 'a\'s'
  const asked = ask(request('a', { secretHash }))
  await world.clock.advance(100)
  const old = idIn(asked)
  world.peerPorts.set(old, 'unreachable')
  markStarted(world, old, 'a')
  await world.clock.advance(2_000)
  const again = ask(request('a', { dataLost: old, secretHash }))
  await world.clock.advance(5_000)
  t.match(again.answer, { kind: 'member' })
  t.not(idIn(again), old)
  t.same(world.changes, [`add ${fakePeerUrl('a')}`, `remove ${old}`, `add ${fakePeerUrl('a')}`])
})

t.test('a replica whose lease may be over does nothing more, and whoever takes the slot next goes on', async t => {
  const { world, ask } = await site(t)
  const asked = ask('a')
  await world.clock.advance(100)
  world.store.injectFaults(call => call === 'leaseKeepAlive' ? fail('ambiguous', 'cut off') : undefined)
  await world.clock.advance(policy.lockTtlMs)
  markStarted(world, idIn(asked), 'a')
  world.store.injectFaults(undefined)
  await world.clock.advance(3_000)
  t.same(world.changes.slice(1), [`promote ${idIn(asked)}`])
})

t.test('an admission frozen for longer than its lease leaves the member to whoever has adopted it', async t => {
  const { world, ask } = await site(t)
  world.addLearner = async peerUrl => {
    const id = insertLearner(world, peerUrl)
    world.clock.freeze(13_000)
    world.store.expire(world.store.keys().find(({ key }) => key === 'slot')!.leaseId)
    // The answer is read after the view that shows the member without a slot.
    await world.clock.sleep(500)
    return ok(id)
  }
  ask(request('a', { token: { id: 'first', node: undefined, uses: 1 } }))
  await world.clock.advance(100)
  await world.clock.advance(2_000)
  world.addLearner = async peerUrl => ok(insertLearner(world, peerUrl))
  markStarted(world, world.members[1]!.id, 'a')
  await world.clock.advance(2_000)
  const next = ask('b')
  await world.clock.advance(1_000)
  t.match(next.answer, { kind: 'member' })
  const [record] = world.store.keys().filter(({ key }) => key.startsWith('joins/'))
  t.match(JSON.parse(record!.value), { node: 'a', tokenId: 'first', origin: 'request' }, 'who notes whose it is')
})

t.test('nobody is refused for good from what a process that stood still knew before', async t => {
  const { world, admission, ask, third } = await siteOfThree(t)
  await world.clock.advance(2_000)
  world.peerPorts.set(third, 'uninitialized')
  world.clock.freeze(13_000)
  const trial = admission.gatekeeper.dryRun(request('m3'))
  const asked = ask('m3', { holdMs: 0 })
  await world.clock.advance(1_000)
  t.match(asked.answer, { kind: 'wait' })
  t.match(await trial, { verdict: { kind: 'wait' } })
})

t.test('nor is a voter that has ended this very second', async t => {
  const { world, ask, third } = await siteOfThree(t)
  await world.clock.advance(5_000)
  world.peerPorts.set(third, 'unreachable')
  await world.clock.advance(900)
  const asked = ask('m3', { holdMs: 0 })
  await world.clock.advance(20)
  t.match(asked.answer, { kind: 'wait', reason: 'MemberDown' })
})

t.test('a voter whose place was freed for it gets that place, also when it does not wait for the answer', async t => {
  const { world, ask, third } = await siteWithDeadVoter(t)
  ask('m3', { holdMs: 0 })
  await world.clock.advance(5_000)
  t.same(world.changes, [`remove ${third}`, `add ${fakePeerUrl('m3')}`])
})

t.test('nor does it keep everybody else out for ever, should etcd never take it', async t => {
  const { world, ask } = await siteWithDeadVoter(t)
  world.addLearner = async () => fail('unhealthy', 'etcdserver: unhealthy cluster')
  ask('m3', { holdMs: 0 })
  await world.clock.advance(60_000)
  t.notOk(world.store.keys().some(({ key }) => key === 'slot'))
})

t.test('an address is the same whether it is spelt as a name or as a number: one membership, one node', async t => {
  const { world, admission, ask } = await site(t)
  world.hosts.set('a.example', '10.0.0.7')
  const first = ask('a')
  await world.clock.advance(100)
  const { gatekeeper } = admission
  const [a, b] = [requestFrom('a', '10.0.0.7'), requestFrom('b', '10.0.0.7')]
  const now = { holdMs: 0, signal: new AbortController().signal }
  t.match(await gatekeeper.join(b, now), { kind: 'wait', reason: 'JoinInProgress', detail: /belongs to a,/ })
  t.match(await gatekeeper.join(a, now), {
    kind: 'member',
    memberId: idIn(first),
    initialCluster: [/m1/, 'a=https://10.0.0.7:2380']
  })
  t.match(await gatekeeper.dryRun(b), { verdict: { kind: 'wait' } })
  t.equal(world.members.length, 2)
})

t.test('a name is refused where it leads to an address that would be', async t => {
  const { world, admission: { gatekeeper } } = await site(t)
  world.hosts.set('a.example', '169.254.169.254')
  const now = { holdMs: 0, signal: new AbortController().signal }
  t.match(await gatekeeper.join(request('a'), now), { kind: 'refuse', reason: 'BadPeerAddress' })
  t.match(await gatekeeper.dryRun(request('a')), { verdict: { kind: 'refuse', reason: 'BadPeerAddress' } })
  t.same(world.changes, [])
})

t.test('where only some addresses may join, a name that nobody knows yet waits, and keeps nobody else out', async t => {
  const { world, ask } = await site(t, { peerCidr: ['10.0.0.0/8'] })
  const unknown = ask(requestFrom('a', 'a.invalid'))
  await world.clock.advance(100)
  t.match(unknown.answer, { kind: 'wait', reason: 'JoinerUnreachable', detail: /does not know where .* leads/ })
  t.same([world.changes, world.store.keys().filter(({ key }) => /^(slot|line)/.test(key))], [[], []])
})

t.test('a joiner that cannot be found at its address waits, keeps nobody else out, and is shown', async t => {
  const { world, admission: { gatekeeper, views }, ask } = await site(t)
  const lost = { ...request('a'), challenge: 'a?' }
  const answer = { reason: 'JoinerUnreachable', detail: /does not find the joiner at https:\/\/a/ }
  const kept = world.store.keys()
  t.match(await gatekeeper.dryRun(lost), { verdict: answer })
  t.same(world.store.keys(), kept, 'a dry run changes nothing')
  const asked = ask({ ...lost, isWaiting: true })
  await world.clock.advance(100)
  t.match(asked.answer, { kind: 'wait', ...answer })
  t.same([world.changes, world.store.keys().filter(({ key }) => /^(slot|line)/.test(key))], [[], []])
  t.match((await views.refresh())?.unreachable, [{ node: 'a' }])
  const other = ask('b')
  await world.clock.advance(100)
  t.match(other.answer, { kind: 'member' })

  world.members = world.members.map(member => ({ ...member, name: member.name || 'b', isLearner: false }))
  world.challenges.set(fakePeerUrl('a'), 'a?')
  const found = ask(lost)
  await world.clock.advance(10_000)
  t.match(found.answer, { kind: 'member' })
})

t.test('a server in another network than the members does not judge where a joiner can be reached', async t => {
  const { world, ask } = await site(t)
  world.peerPorts.set(world.members[0]!.id, 'unreachable')
  world.appliedIndexes.set(world.members[0]!.id, 1n)
  await world.clock.advance(5_000)
  const asked = ask({ ...request('a'), challenge: 'a?' })
  await world.clock.advance(100)
  t.match(asked.answer, { kind: 'member' })
})

t.test('a voter that asks to join again, and may only be restarting, keeps nobody else out', async t => {
  const { world, third, admission: { gatekeeper }, ask } = await siteOfThree(t)
  world.members.push(voter('m4'))
  world.peerPorts.set(third, 'unreachable')
  await world.clock.advance(5_000)
  t.match((await gatekeeper.dryRun(request('m3'))).verdict, { reason: 'MemberDown', detail: /may only be restarting/ })
  const again = ask('m3')
  await world.clock.advance(1_000)
  const other = ask('b')
  await world.clock.advance(5_000)
  t.match(other.answer, { kind: 'member' })
  t.equal(again.answer, undefined, 'it was held')
})

t.test('whoever is replaced has the same address, however it spells it now', async t => {
  const { world, ask } = await siteWithDeadVoter(t)
  world.hosts.set('m3.example', '10.0.0.3')
  const asked = ask(requestFrom('m3', '10.0.0.3'))
  await world.clock.advance(5_000)
  t.match(asked.answer, { kind: 'member', initialCluster: [/m1/, /m2/, 'm3=https://10.0.0.3:2380'] })
})

t.test('two that ask for one address at the same moment do not both get it', async t => {
  const { world, ask } = await site(t)
  world.hosts.set('a.example', '10.0.0.7')
  const [b, a] = [ask(requestFrom('b', '10.0.0.7')), ask('a')]
  await world.clock.advance(1_000)
  const [letIn, held] = a.answer?.kind === 'member' ? [a, b] : [b, a]
  t.match(letIn.answer, { kind: 'member' })
  t.equal(held.answer, undefined, 'it was held')
  markStarted(world, idIn(letIn), 'x')
  await world.clock.advance(5_000)
  t.match(held.answer, { kind: 'refuse', reason: 'PeerURLInUse' })
  t.equal(world.members.length, 2)
})

t.test('without a quorum everybody waits, but for the voter whose start would bring it back', async t => {
  const { world, ask } = await site(t)
  world.members.push({ ...voter('m2'), name: '', clientUrls: [] })
  world.noQuorum = true
  world.store.injectFaults(() => ({ failure: { kind: 'no-quorum', message: 'etcdserver: request timed out' } }))
  await world.clock.advance(2_000)
  const [other, missing] = [ask('b', { holdMs: 0 }), ask({ ...request('m2'), secretHash: 'm2\'s' }, { holdMs: 0 })]
  await world.clock.advance(1)
  t.match(other.answer, { kind: 'wait', reason: 'NoQuorum' })
  t.match(missing.answer, { kind: 'member', role: 'voter' })
})

t.test('a thousand joiners that only ask cost etcd no more than their 64 places', async t => {
  const { world, ask } = await site(t)
  ask('a')
  await world.clock.advance(1_000)
  const besidesTxns = (): number => world.store.calls.filter(call => call !== 'txn').length
  const before = besidesTxns()
  const crowd = Array.from({ length: 1_000 }, (_, at) => ask(`n${at}`, { holdMs: 0 }))
  await world.clock.advance(1)
  const told = (reason: WaitReason): number =>
    crowd.filter(({ answer }) => answer?.kind === 'wait' && answer.reason === reason).length
  t.equal(told('JoinInProgress'), policy.maxQueueLength)
  t.equal(told('QueueFull'), 1_000 - policy.maxQueueLength)
  for (let round = 0; round < 10; round++) {
    for (let at = 0; at < policy.maxQueueLength; at++) ask(`n${at}`, { holdMs: 0 })
    await world.clock.advance(500)
  }
  t.equal(besidesTxns() - before, policy.maxQueueLength + 1, 'a lease each, and the slot kept alive')
})
