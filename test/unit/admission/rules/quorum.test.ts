import fc from 'fast-check'
import t from 'tap'
import {
  areDisconnected, assessQuorum, explainStaleView, listSurvivors
} from '../../../../src/admission/rules/quorum.ts'
import type { QuorumState } from '../../../../src/admission/rules/quorum.ts'
import type { ClusterView, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { dead, following, learner, stalled, unreachable, unstarted, view, voter } from '../../../support/views.ts'

const STATES = {
  'led': member => following(member, voter('leader')),
  'leaderless': member => following(member, undefined),
  'late': member => ({ ...following(member, undefined), health: 'slow' }),
  'peer-port-only': member => ({ ...member, health: 'reachable' }),
  'unstarted': member => unstarted(member.name, { isLearner: false }),
  'loading': member => unstarted(member.name, { isLearner: false, alive: true }),
  'down': dead,
  stalled,
  unreachable
} satisfies Record<string, (member: ObservedMember) => ObservedMember>
type State = keyof typeof STATES

function viewAfterFailedRead (states: readonly State[]): ClusterView {
  const members = states.map((state, index) => STATES[state](voter(`m${index}`)))
  return view([...members, following(learner('n'), voter('leader'))], { stale: true })
}

function assessFailedRead (states: readonly State[]): QuorumState {
  return assessQuorum(viewAfterFailedRead(states))
}

t.test('a successful read confirms the quorum, whatever the probes show', async t => {
  t.equal(assessQuorum(view([dead(voter('a')), dead(voter('b')), voter('c')])), 'confirmed')
})

t.test('after a failed read', async t => {
  const cases: ReadonlyArray<readonly [readonly State[], QuorumState]> = [
    [['led', 'down', 'down'], 'lost'],
    [['stalled', 'down', 'down'], 'lost'],
    [['led', 'unstarted'], 'lost'],
    [['leaderless', 'down', 'unreachable'], 'lost'],
    [['late', 'down', 'unreachable'], 'lost'],
    [['leaderless', 'unreachable'], 'lost'],
    [['leaderless', 'leaderless', 'leaderless'], 'lost'],
    [['leaderless', 'unreachable', 'unreachable'], 'isolated'],
    [['late', 'unreachable', 'unreachable'], 'isolated'],
    [['leaderless', 'leaderless', 'unreachable', 'unreachable', 'unreachable'], 'isolated'],
    [['led'], 'unknown'],
    [['led', 'loading'], 'unknown'],
    [['led', 'led', 'down'], 'unknown'],
    [['led', 'leaderless', 'unreachable'], 'unknown'],
    [['led', 'unreachable', 'unreachable'], 'unknown'],
    [['peer-port-only', 'unreachable', 'unreachable'], 'unknown'],
    [['stalled', 'stalled', 'stalled'], 'unknown'],
    [['leaderless', 'stalled', 'down'], 'unknown'],
    [['leaderless', 'leaderless', 'late'], 'unknown']
  ]
  for (const [states, expected] of cases) t.equal(assessFailedRead(states), expected, states.join(', '))
})

t.test('the reason for a failed read claims no more than is known', async t => {
  const cases: ReadonlyArray<readonly [readonly State[], reason: string, detail: RegExp]> = [
    [['led', 'down', 'down'], 'NoQuorum', /^etcd has no quorum; m1 \S+ is down, m2 \S+ is down$/],
    [['leaderless', 'unreachable', 'unreachable'], 'NoQuorum', /^etcd has no quorum within reach of this host; /],
    [['led', 'stalled', 'unreachable'], 'QuorumUnknown', /in time; m1 \S+ is slow, m2 \S+ is unreachable$/]
  ]
  for (const [states, reason, detail] of cases) {
    t.match(explainStaleView(viewAfterFailedRead(states)), { reason, detail }, states.join(', '))
  }
})

t.test('a voter that responds, but does not count, is called not ready', async t => {
  for (const health of ['healthy', 'reachable'] as const) {
    const members = [voter('a'), voter('b', { health, ready: false })]
    t.match(explainStaleView(view(members, { stale: true })).detail, /; b \S+ is not ready$/, health)
  }
})

t.test('timeouts alone never amount to a lost quorum', async t => {
  const withoutEvidence = fc.constantFrom<State>('led', 'peer-port-only', 'stalled', 'unreachable')
  const isUnknown = (states: State[]): boolean => assessFailedRead(states) === 'unknown'
  t.doesNotThrow(() => {
    fc.assert(fc.property(fc.array(withoutEvidence, { minLength: 1, maxLength: 7 }), isUnknown), { seed: 1 })
  })
})

t.test('no stopped voter counts as a survivor', async t => {
  const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
  t.same(listSurvivors(view([m1, m2, m3]), [m1, m3]), [m2])
  t.same(listSurvivors(view([m1, m2, m3]), []), [m1, m2, m3])
})

t.test('two members are disconnected only on evidence, and one active link refutes it', async t => {
  type Links = Pick<ObservedMember, 'connectedPeers' | 'disconnectedPeers'>
  const [a, b] = [voter('m1').id, voter('m2').id]
  const cases: Record<string, [a: Links, b: Links, expected: boolean]> = {
    'neither has metrics': [{}, {}, false],
    'one has metrics, which omit the other': [{ connectedPeers: [] }, {}, false],
    'both omit each other': [{ connectedPeers: [] }, { connectedPeers: [] }, true],
    'one has lost the link': [{ connectedPeers: [], disconnectedPeers: [b] }, {}, true],
    'one has the link': [{ connectedPeers: [b] }, { connectedPeers: [], disconnectedPeers: [a] }, false]
  }
  for (const [name, [first, second, expected]] of Object.entries(cases)) {
    t.equal(areDisconnected({ id: a, ...first }, { id: b, ...second }), expected, name)
    t.equal(areDisconnected({ id: b, ...second }, { id: a, ...first }), expected, `${name}, in reverse`)
  }
})
