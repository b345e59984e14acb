import t from 'tap'
import { observe, toObservedMembers } from '../../../../src/admission/rules/observe.ts'
import type { Member, MemberStatus, ObservedMember, PeerPortState, Probe } from '../../../../src/admission/rules/types.ts'
import { fakeMemberId, learner, unstarted, voter } from '../../../support/views.ts'

const leader = voter('m1')
const joiner = learner('n')
const both = [leader, joiner]
/** It answers its clients, and nobody at its peer URL. */
const cutOff: Probe = { ...healthy(100n), peer: 'unreachable' }

type Look = readonly [atMs: number, probe: Probe]

function healthy (raftAppliedIndex: bigint): Probe {
  const status: MemberStatus = { dbSizeBytes: 1, leader: leader.id, raftIndex: 100n, raftAppliedIndex, errors: [] }
  return { status, peer: 'member' }
}

function peer (answer: PeerPortState): Probe {
  return { status: undefined, peer: answer }
}

/** What is known of a member at `atMs`, after these looks at it. */
function after (member: Member, looks: readonly Look[], atMs: number): ObservedMember {
  const members = [leader, member]
  let seen = observe(new Map(), members, new Map([[leader.id, healthy(100n)]]), 0)
  for (const [lookedAtMs, probe] of looks) seen = observe(seen, members, new Map([[member.id, probe]]), lookedAtMs)
  return toObservedMembers([member], seen, atMs)[0]!
}

t.test('one that answered within the last second is there, and fit: one lost look is no death', async t => {
  const looks: Look[] = [[0, healthy(1n)], [500, peer('unreachable')]]
  t.match(after(joiner, looks, 1_000), { alive: true, ready: true, unreachableForMs: 0 })
  looks.push([1_001, peer('unreachable')])
  t.match(after(joiner, looks, 1_001), { alive: false, ready: false, unreachableForMs: 501, health: 'unreachable' })
})

t.test('being fit is counted without a break', async t => {
  t.equal(after(joiner, [[0, healthy(1n)], [3_000, healthy(2n)]], 3_000).readyForMs, 3_000)
  t.equal(after(joiner, [[0, healthy(1n)], [1_000, peer('unreachable')], [3_000, healthy(2n)]], 3_500).readyForMs, 500)
})

t.test('the peer port tells whether a member has its data, loads it, or has lost it', async t => {
  t.match(after(joiner, [[0, peer('member')]], 0), { alive: true, ready: true, health: 'reachable' })
  t.match(after(joiner, [[0, peer('unidentified')]], 0), { alive: true, ready: true, health: 'reachable' })
  const starting = after(unstarted('n'), [[0, peer('uninitialized')]], 0)
  t.match(starting, { alive: true, ready: false, health: 'unstarted' }, 'a new one comes up')
  const loading = after(joiner, [[0, peer('uninitialized')], [3_600_000, peer('uninitialized')]], 3_600_000)
  t.match(loading, { alive: true, ready: false, unreachableForMs: 0 }, 'it has its name, and loads a snapshot')
  const wiped = after(joiner, [[0, peer('member')], [5_000, peer('uninitialized')]], 5_000)
  t.match(wiped, { alive: false, ready: false, health: 'unreachable' }, 'it had data once, and has none now')
})

t.test('an answer to clients does not make a member fit that nobody reaches at its peer URL', async t => {
  const unreached = after(joiner, [[0, cutOff], [5_000, cutOff]], 5_000)
  t.match(unreached, { alive: true, ready: false, peerUnreachableForMs: 5_000, health: 'unreachable' })
  const reached = after(joiner, [[0, cutOff], [5_000, healthy(100n)]], 5_000)
  t.match(reached, { ready: true, peerUnreachableForMs: 0, health: 'healthy' })
})

t.test('nor does a lost look at its clients\' port, or at the peer port of the voters', async t => {
  const lostLook = after(joiner, [[0, cutOff], [4_000, peer('unreachable')], [5_000, cutOff]], 5_000)
  t.match(lostLook, { ready: false, peerUnreachableForMs: 5_000 })
  let seen = observe(new Map(), both, new Map([[leader.id, healthy(100n)], [joiner.id, cutOff]]), 0)
  seen = observe(seen, both, new Map([[leader.id, cutOff], [joiner.id, cutOff]]), 5_000)
  t.match(toObservedMembers([joiner], seen, 5_000), [{ ready: false, peerUnreachableForMs: 5_000 }])
})

t.test('one that starts and ends over and over, without ever having data, is silent all the while', async t => {
  const crashing = [0, 4_000, 8_000].flatMap((atMs): Look[] => [
    [atMs, peer('uninitialized')],
    [atMs + 300, peer('unreachable')]
  ])
  t.match(after(joiner, [...crashing, [12_000, peer('unreachable')]], 12_000), { alive: false, unreachableForMs: 11_700 })
})

t.test('nor does a time count in which this process stood still, and saw nothing', async t => {
  const looks: Look[] = [[0, peer('member')], [1_000, peer('unreachable')], [60_000, peer('unreachable')]]
  t.match(after(joiner, [...looks, [62_000, peer('unreachable')]], 62_000), { alive: false, unreachableForMs: 2_000 })
  t.match(after(joiner, looks, 90_000), { alive: false, unreachableForMs: 0 }, 'before it has looked again')
})

// Peer URLs may be within reach of the members alone.
t.test('where no voter is reached at its peer URL either, an answer to clients is enough', async t => {
  const seen = observe(new Map(), both, new Map([[leader.id, cutOff], [joiner.id, cutOff]]), 0)
  t.match(toObservedMembers(both, seen, 0), [{ ready: true, health: 'healthy' }, { ready: true, health: 'healthy' }])
})

t.test('progress is a growing index, the leader\'s index, or life where the index cannot be read', async t => {
  t.equal(after(joiner, [[0, healthy(1n)], [1_000, healthy(1n)]], 1_000).stalledForMs, 1_000, 'neither')
  t.equal(after(joiner, [[0, healthy(1n)], [1_000, healthy(2n)]], 1_000).stalledForMs, 0, 'it grew')
  t.equal(after(joiner, [[0, healthy(100n)], [1_000, healthy(100n)]], 1_000).stalledForMs, 0, 'it is the leader\'s')
  t.equal(after(joiner, [[0, peer('member')], [1_000, peer('member')]], 1_000).stalledForMs, 0, 'its peer port answers')
  t.equal(after(joiner, [[0, healthy(1n)], [1_000, peer('unreachable')]], 1_000).stalledForMs, 1_000, 'silence is none')
})

t.test('a member that is gone is forgotten: the same ID later starts anew', async t => {
  const look = new Map([[fakeMemberId('n'), healthy(1n)]])
  let seen = observe(new Map(), both, look, 0)
  seen = observe(seen, [leader], new Map(), 1_000)
  seen = observe(seen, both, look, 2_000)
  t.equal(toObservedMembers([joiner], seen, 2_000)[0]!.observedForMs, 0)
})
