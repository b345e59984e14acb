import t from 'tap'
import { canReachPeerPorts, observe, toObservedMembers } from '../../../../src/admission/rules/observe.ts'
import type { Health, MemberStatus, ObservedMember, Probe } from '../../../../src/admission/rules/types.ts'
import type { Member } from '../../../../src/lib/etcd.ts'
import { learner, unstarted, voter } from '../../../support/views.ts'

const leader = voter('m1')
const joiner = learner('n')
const members = [leader, joiner]

const LEADER_INDEX = 100n
const DOWN: Probe = { status: undefined, peer: 'unreachable' }
const UNINITIALIZED: Probe = { status: undefined, peer: 'uninitialized' }
const UNIDENTIFIED: Probe = { status: undefined, peer: 'unidentified' }
const PEER_PORT_ONLY: Probe = { status: undefined, peer: 'member' }
const UNVERIFIED: Probe = { ...PEER_PORT_ONLY, isUnverified: true }
const CLIENT_PORT_ONLY: Probe = { ...healthy(), peer: 'unreachable' }

type TimedProbe = readonly [atMs: number, probe: Probe]

function healthy (raftAppliedIndex = LEADER_INDEX): Probe {
  const raftIndex = LEADER_INDEX
  const status: MemberStatus = { dbSizeBytes: 1, leader: leader.id, raftIndex, raftAppliedIndex, errors: [] }
  return { status, peer: 'member' }
}

/** Applies a sequence of probes to a member and returns its observed state at `nowMs`. */
function replay (probes: readonly TimedProbe[], nowMs: number, member: Member = joiner): ObservedMember {
  let observations = observe(new Map(), [leader, member], new Map([[leader.id, healthy()]]), 0)
  for (const [atMs, probe] of probes) {
    observations = observe(observations, [leader, member], new Map([[member.id, probe]]), atMs)
  }
  return toObservedMembers([member], observations, nowMs)[0]!
}

function probeRound (leaderProbe: Probe, joinerProbe: Probe) {
  return new Map([[leader.id, leaderProbe], [joiner.id, joinerProbe]])
}

t.test('a member stays alive and ready for one second after its last successful probe', async t => {
  const probes: TimedProbe[] = [[0, healthy(1n)], [500, DOWN]]
  t.match(replay(probes, 1_000), { alive: true, ready: true, unreachableForMs: 0 })
  probes.push([1_001, DOWN])
  t.match(replay(probes, 1_001), { alive: false, ready: false, unreachableForMs: 501, health: 'unreachable' })
})

t.test('an unverified peer response makes a member alive, but not ready', async t => {
  t.match(replay([[0, PEER_PORT_ONLY]], 0), { alive: true, ready: true }, 'verified')
  t.match(replay([[0, UNVERIFIED]], 0), { alive: true, ready: false })
  t.match(replay([[0, { ...healthy(), isUnverified: true }]], 0), { ready: true }, 'unless the client port responds')
})

t.test('an unverified peer response cannot make a loading member look wiped', async t => {
  t.match(replay([[0, PEER_PORT_ONLY], [2_000, UNINITIALIZED]], 2_000), { alive: false }, 'verified')
  t.match(replay([[0, UNVERIFIED], [2_000, UNINITIALIZED]], 2_000), { alive: true })
})

t.test('a voter that responds, but applies nothing, stops counting toward quorum and stays alive', async t => {
  const lacksLease: Probe = { ...PEER_PORT_ONLY, lacksLease: true }
  const everySecond = (probeAt: (second: number) => Probe): TimedProbe[] =>
    Array.from({ length: 7 }, (_, second) => [second * 1_000, probeAt(second)])
  const cases: Record<string, readonly [TimedProbe[], isStalled: boolean]> = {
    'its index stays behind the leader\'s': [everySecond(() => healthy(90n)), true],
    'it does not know that it is behind':
      [everySecond(() => ({ ...healthy(90n), status: { ...healthy(90n).status!, raftIndex: 90n } })), true],
    'it serves no clients, and lacks a lease': [everySecond(() => lacksLease), true],
    'the cluster is idle': [everySecond(() => healthy()), false],
    'it is slow, and far behind': [everySecond(second => healthy(BigInt(Math.floor(second / 3)))), false],
    'its progress cannot be observed': [everySecond(() => PEER_PORT_ONLY), false],
    'it has only just fallen behind': [everySecond(second => second < 2 ? PEER_PORT_ONLY : lacksLease), false],
    'it has caught up': [everySecond(second => second < 6 ? lacksLease : healthy()), false],
    'this process was suspended in between': [[[-1_000, lacksLease], [6_000, lacksLease]], false]
  }
  for (const [name, [probes, isStalled]] of Object.entries(cases)) {
    const { alive, ready, health } = replay(probes, 6_000, voter('m2'))
    t.strictSame([alive, ready, health === 'stalled'], [true, !isStalled, isStalled], name)
  }
  t.has(replay(everySecond(() => healthy(90n)), 6_000), { ready: true }, 'a learner has timeouts of its own')
})

t.test('a member\'s support for learners outlasts a failed probe, but its lack does not', async t => {
  const probes: TimedProbe[] = [[0, { ...healthy(), supportsLearners: false }], [300, DOWN]]
  t.equal(replay(probes, 300).supportsLearners, undefined)
  probes.push([600, { ...healthy(), supportsLearners: true }], [900, DOWN])
  t.has(replay(probes, 900), { ready: true, supportsLearners: true }, 'after an upgrade')
})

t.test('a failed probe resets readyForMs', async t => {
  t.equal(replay([[0, healthy(1n)], [3_000, healthy(2n)]], 3_000).readyForMs, 3_000)
  t.equal(replay([[0, healthy(1n)], [1_000, DOWN], [3_000, healthy(2n)]], 3_500).readyForMs, 500)
})

t.test('a member that responds only on its peer port is ready', async t => {
  t.match(replay([[0, PEER_PORT_ONLY]], 0), { alive: true, ready: true, health: 'reachable' })
  t.match(replay([[0, UNIDENTIFIED]], 0), { alive: true, ready: true, health: 'reachable' })
})

t.test('a new member without data is alive but not ready', async t => {
  const starting = replay([[0, UNINITIALIZED]], 0, unstarted('n'))
  t.match(starting, { alive: true, ready: false, health: 'unstarted' })
  const loadingSnapshot = replay([[0, UNINITIALIZED], [3_600_000, UNINITIALIZED]], 3_600_000)
  t.match(loadingSnapshot, { alive: true, ready: false, unreachableForMs: 0 })
})

t.test('a member whose data was wiped is not alive', async t => {
  const wiped = replay([[0, PEER_PORT_ONLY], [5_000, UNINITIALIZED]], 5_000)
  t.match(wiped, { alive: false, ready: false, health: 'down' })
})

t.test('a member that responds only on its client port is not ready', async t => {
  const partitioned = replay([[0, CLIENT_PORT_ONLY], [5_000, CLIENT_PORT_ONLY]], 5_000)
  t.match(partitioned, { alive: true, ready: false, peerUnreachableForMs: 5_000, health: 'unreachable' })
  const recovered = replay([[0, CLIENT_PORT_ONLY], [5_000, healthy()]], 5_000)
  t.match(recovered, { ready: true, peerUnreachableForMs: 0, health: 'healthy' })
})

t.test('a failed probe of the client port does not reset peerUnreachableForMs', async t => {
  const member = replay([[0, CLIENT_PORT_ONLY], [4_000, DOWN], [5_000, CLIENT_PORT_ONLY]], 5_000)
  t.match(member, { ready: false, peerUnreachableForMs: 5_000 })
})

t.test('one failed probe of the voters\' peer ports does not make a partitioned learner ready', async t => {
  let observations = observe(new Map(), members, probeRound(healthy(), CLIENT_PORT_ONLY), 0)
  observations = observe(observations, members, probeRound(CLIENT_PORT_ONLY, CLIENT_PORT_ONLY), 5_000)
  t.match(toObservedMembers([joiner], observations, 5_000), [{ ready: false, peerUnreachableForMs: 5_000 }])
})

t.test('a crash loop without data does not reset unreachableForMs', async t => {
  const crashLoop = [0, 4_000, 8_000].flatMap((atMs): TimedProbe[] => [[atMs, UNINITIALIZED], [atMs + 300, DOWN]])
  t.match(replay([...crashLoop, [12_000, DOWN]], 12_000), { alive: false, unreachableForMs: 11_700 })
})

t.test('unreachableForMs excludes time during which the server was suspended', async t => {
  const probes: TimedProbe[] = [[0, PEER_PORT_ONLY], [1_000, DOWN], [60_000, DOWN]]
  t.match(replay([...probes, [62_000, DOWN]], 62_000), { alive: false, unreachableForMs: 2_000 })
  t.match(replay(probes, 90_000), { alive: false, unreachableForMs: 0 }, 'before the next probe')
})

// A firewall may restrict the peer ports to cluster members.
t.test('readiness falls back to the client port if no voter\'s peer port is reachable', async t => {
  const observations = observe(new Map(), members, probeRound(CLIENT_PORT_ONLY, CLIENT_PORT_ONLY), 0)
  const expected = { ready: true, health: 'healthy' }
  t.match(toObservedMembers(members, observations, 0), [expected, expected])
})

t.test('a firewall excuses only silence at a peer URL, and the member is alive in any case', async t => {
  for (const peer of ['other-service', 'foreign'] as const) {
    const observations = observe(new Map(), members, probeRound(CLIENT_PORT_ONLY, { ...healthy(), peer }), 0)
    t.match(toObservedMembers(members, observations, 0), [{ ready: true }, { ready: false, alive: true }], peer)
  }
})

t.test('another service at a peer URL shows neither that the member is alive nor that it is down', async t => {
  const probe: Probe = { status: undefined, peer: 'other-service' }
  t.has(replay([[0, probe]], 0, voter('m2')), { alive: false, ready: false, health: 'unreachable' })
})

t.test('a response on the client port alone does not erase the last contact with the peer port', async t => {
  const first = observe(new Map(), members, probeRound(CLIENT_PORT_ONLY, healthy()), 100)
  const second = observe(first, members, probeRound(CLIENT_PORT_ONLY, CLIENT_PORT_ONLY), 200)
  t.match(second.get(joiner.id), { lastReadyMs: 200, lastPeerContactMs: 100 })
})

t.test('a member is stalled if it is down or its applied index is stuck behind the leader\'s', async t => {
  const stalledForMs = (first: Probe, second: Probe) => replay([[0, first], [1_000, second]], 1_000).stalledForMs
  t.equal(stalledForMs(healthy(1n), healthy(1n)), 1_000, 'index unchanged')
  t.equal(stalledForMs(healthy(1n), healthy(2n)), 0, 'index advanced')
  t.equal(stalledForMs(healthy(LEADER_INDEX), healthy(LEADER_INDEX)), 0, 'caught up')
  t.equal(stalledForMs(PEER_PORT_ONLY, PEER_PORT_ONLY), 0, 'alive with an unknown index')
  t.equal(stalledForMs(healthy(1n), DOWN), 1_000, 'down')
})

t.test('the history of a removed member is discarded', async t => {
  const probes = new Map([[joiner.id, healthy(1n)]])
  let observations = observe(new Map(), members, probes, 0)
  observations = observe(observations, [leader], new Map(), 1_000)
  observations = observe(observations, members, probes, 2_000)
  t.equal(toObservedMembers([joiner], observations, 2_000)[0]!.observedForMs, 0)
})

t.test('a member that was never probed is neither alive nor failing', async t => {
  const expected = { alive: false, ready: false, readyForMs: 0, unreachableForMs: 0, peer: 'unreachable' }
  t.match(toObservedMembers([joiner], new Map(), 0), [expected])
  t.match(replay([], 5_000), { ...expected, observedForMs: 5_000 })
})

t.test('only a gap of more than six seconds between probes resets the timers', async t => {
  t.equal(replay([[1_000, DOWN], [7_000, DOWN]], 7_000).unreachableForMs, 6_000)
  t.equal(replay([[1_000, DOWN], [7_001, DOWN]], 7_001).unreachableForMs, 0)
})

t.test('a member has recovered once it has data, or has stayed up for a second', async t => {
  const unreachableForMs = (...probes: TimedProbe[]): number =>
    replay([[0, DOWN], ...probes, [3_000, DOWN], [5_000, DOWN]], 5_000).unreachableForMs
  t.equal(unreachableForMs([1_000, PEER_PORT_ONLY]), 2_000)
  t.equal(unreachableForMs([1_000, UNINITIALIZED], [2_000, UNINITIALIZED]), 2_000)
  t.equal(unreachableForMs([1_000, UNINITIALIZED], [1_999, UNINITIALIZED]), 5_000)
})

t.test('a member counts as wiped however long ago, and on whichever port, it showed its data', async t => {
  t.equal(replay([[0, CLIENT_PORT_ONLY], [1_000, DOWN], [5_000, UNINITIALIZED]], 5_000).alive, false)
  t.equal(replay([[0, DOWN], [5_000, UNINITIALIZED]], 5_000).alive, true)
})

t.test('readyForMs is 0 after a failed probe, and once the last probe has expired', async t => {
  t.match(replay([[0, healthy()], [500, DOWN]], 600), { ready: true, readyForMs: 0 })
  t.match(replay([[0, healthy()]], 2_000), { ready: false, readyForMs: 0 })
})

t.test('peerUnreachableForMs counts only from a response on the client port alone', async t => {
  t.equal(replay([[0, DOWN], [5_000, DOWN]], 5_000).peerUnreachableForMs, 0)
  t.equal(replay([[0, CLIENT_PORT_ONLY], [1_000, UNINITIALIZED], [5_000, DOWN]], 5_000).peerUnreachableForMs, 0)
  t.equal(replay([[0, healthy()], [100, CLIENT_PORT_ONLY], [900, CLIENT_PORT_ONLY]], 900).peerUnreachableForMs, 0)
  const fallback = [0, 5_000, 11_000].map((atMs): TimedProbe => [atMs, CLIENT_PORT_ONLY])
  t.equal(replay([...fallback, [13_000, DOWN]], 13_000).peerUnreachableForMs, 0, 'no peer port is reachable')
})

t.test('only a response from a voter of this cluster shows that peer ports are reachable', async t => {
  const canReach = (leaderProbe: Probe): boolean => canReachPeerPorts(members, probeRound(leaderProbe, healthy()))
  t.same([healthy(), CLIENT_PORT_ONLY, { ...DOWN, peer: 'foreign' } as const].map(canReach), [true, false, false])
})

t.test('progress is measured against the leader, and is assumed if either index is unknown', async t => {
  const stalledForMs = (...rounds: Array<[Probe, Probe]>): number => {
    const observations = rounds.reduce(
      (previous, probes, index) => observe(previous, [joiner, leader], probeRound(...probes), index * 1_000),
      observe(new Map(), [], new Map(), 0)
    )
    return toObservedMembers([joiner], observations, 0)[0]!.stalledForMs
  }
  const stuck = { ...healthy(1n), status: { ...healthy(1n).status!, raftIndex: 1n } }
  t.equal(stalledForMs([healthy(), stuck], [healthy(), stuck]), 1_000, 'its own index is not the leader\'s')
  t.equal(stalledForMs([DOWN, healthy()], [DOWN, healthy()]), 1_000, 'no leader')
  t.equal(stalledForMs([healthy(), PEER_PORT_ONLY], [healthy(), stuck]), 0)
  t.equal(stalledForMs([healthy(), stuck], [healthy(), PEER_PORT_ONLY]), 0)
})

t.test('a member that misses the probes is down only if its host shows that', async t => {
  const cases: Record<string, readonly [Probe, Health]> = {
    'silence': [DOWN, 'unreachable'],
    'a refused connection': [{ ...DOWN, peerFailure: 'refused' }, 'down'],
    'an accepted connection': [{ ...DOWN, peerFailure: 'stalled' }, 'slow'],
    'another cluster\'s etcd': [{ status: undefined, peer: 'foreign' }, 'down'],
    'a refusal by a host that serves clients': [{ ...CLIENT_PORT_ONLY, peerFailure: 'refused' }, 'unreachable'],
    'a stalled peer port of a host that serves clients': [{ ...CLIENT_PORT_ONLY, peerFailure: 'stalled' }, 'slow']
  }
  for (const [name, [probe, health]] of Object.entries(cases)) {
    t.has(replay([[0, probe], [2_000, probe]], 2_000), { health, ready: false }, name)
  }
})

t.test('only a verified response shows that a member has lost its data', async t => {
  for (const [isUnverified, health] of [[false, 'down'], [true, 'unreachable']] as const) {
    const wiped: Probe = { status: undefined, peer: 'uninitialized', isUnverified }
    t.has(replay([[0, healthy()], [2_000, wiped]], 2_000), { health, alive: false })
  }
})

t.test('a member is slow from its first stalled probe, even if it serves clients', async t => {
  const probe: Probe = { ...CLIENT_PORT_ONLY, peerFailure: 'stalled' }
  t.has(replay([[0, probe]], 0), { health: 'slow', alive: true, ready: false })
})

t.test('a member whose successful probe expires before it is read is slow, and not ready', async t => {
  const cases: Record<string, readonly [Probe, Health]> = {
    'a response on both ports': [healthy(), 'slow'],
    'a response on the peer port': [PEER_PORT_ONLY, 'slow'],
    'an unverified response': [UNVERIFIED, 'unreachable'],
    'an etcd without data': [UNINITIALIZED, 'down'],
    'silence': [DOWN, 'unreachable']
  }
  for (const [name, [probe, health]] of Object.entries(cases)) {
    t.has(replay([[0, healthy()], [500, probe]], 2_000, voter('m2')), { health, alive: false, ready: false }, name)
  }
})

t.test('a member that responds late is slow, but ready', async t => {
  for (const [responseMs, health] of [[900, 'healthy'], [901, 'slow']] as const) {
    const observations = observe(new Map(), [leader], new Map([[leader.id, { ...healthy(), responseMs }]]), 0)
    t.has(toObservedMembers([leader], observations, responseMs, 3_000, 900), [{ health, ready: true }])
  }
})
