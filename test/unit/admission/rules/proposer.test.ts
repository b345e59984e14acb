import t from 'tap'
import { chooseProposer } from '../../../../src/admission/rules/proposer.ts'
import type { ObservedMember } from '../../../../src/admission/rules/types.ts'
import { dead, fakeMemberId, view, voter } from '../../../support/views.ts'

/** Returns a voter that lists these members as disconnected, and the others as connected. */
function missing (name: string, ...peers: readonly string[]): ObservedMember {
  const connectedPeers = ['a', 'b', 'c'].filter(peer => peer !== name && !peers.includes(peer)).map(fakeMemberId)
  return voter(name, { connectedPeers, disconnectedPeers: peers.map(fakeMemberId) })
}

t.test('a change avoids a voter that is mistaken about a connection', async t => {
  const mistaken = missing('a', 'b')
  const cases: Record<string, [members: ObservedMember[], expected: string | undefined]> = {
    'all are connected': [[missing('a'), missing('b'), missing('c')], undefined],
    'the peer contradicts it': [[mistaken, missing('b'), missing('c')], 'b'],
    'the peer confirms it': [[mistaken, missing('b', 'a'), missing('c')], undefined],
    'the peer has no metrics': [[mistaken, voter('b'), missing('c')], undefined],
    'the peer is down': [[mistaken, dead(missing('b')), missing('c')], undefined],
    'two are mistaken': [[missing('a', 'c'), missing('b', 'c'), missing('c')], 'c'],
    'all are mistaken': [[mistaken, missing('b', 'c'), missing('c', 'a')], undefined],
    'it is right about another peer': [[missing('a', 'b', 'c'), missing('b'), missing('c', 'a')], 'b'],
    'never one without metrics': [[voter('c'), mistaken, missing('b')], 'b'],
    'never one that lacks a link':
      [[voter('c', { connectedPeers: [], disconnectedPeers: [] }), mistaken, missing('b')], 'b'],
    'never a learner': [[{ ...missing('c'), isLearner: true }, mistaken, missing('b')], 'b'],
    'a voter that is down rules out no one': [[mistaken, missing('b', 'c'), dead(voter('c'))], 'b']
  }
  for (const [name, [members, expected]] of Object.entries(cases)) {
    t.equal(chooseProposer(view(members))?.name, expected, name)
  }
})

t.test('a member never decides on its own removal', async t => {
  const members = [missing('a', 'b'), missing('b'), missing('c')]
  t.equal(chooseProposer(view(members), fakeMemberId('b'))?.name, 'c')
})
