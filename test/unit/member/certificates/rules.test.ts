import t from 'tap'
import { decideAddresses, decideStart } from '../../../../src/member/certificates/rules.ts'
import type { AddressDecision, AddressFacts, StartFacts } from '../../../../src/member/certificates/rules.ts'

const NO_EVIDENCE: AddressFacts =
  { isNewMember: false, isPod: false, hasPeerAddress: false, hasQuorum: false, peers: [] }
const ADD: AddressDecision = { kind: 'add', isUrgent: false }
const ADD_NOW: AddressDecision = { kind: 'add', isUrgent: true }

t.test('a member adds an address only on evidence that its peer URL leads to this host', async t => {
  const cases: Record<string, [Partial<AddressFacts>, AddressDecision]> = {
    'a new member': [{ isNewMember: true }, ADD],
    'a pod, before DNS has its address': [{ isPod: true }, ADD],
    'a host that has the address of its peer URL': [{ hasPeerAddress: true }, ADD],
    'such a host, with a new source address': [{ hasPeerAddress: true, peers: ['rejected'] }, ADD_NOW],
    'a name that has moved here': [{ peers: ['accepted', 'accepted'] }, ADD],
    'a name that has moved, with one peer down': [{ peers: ['unknown', 'accepted'] }, ADD],
    'a name that has moved, for one peer so far': [{ peers: ['rejected', 'accepted'] }, ADD_NOW],
    'a name for another address than the source': [{ peers: ['accepted-other-address', 'unknown'] }, ADD_NOW],
    'the only member': [{ hasQuorum: true }, ADD],
    'a host that its peers reach through NAT': [{ hasQuorum: true, peers: ['rejected', 'rejected'] }, ADD_NOW],
    'a start, which asks no peer': [{}, { kind: 'wait' }],
    'a host that reaches no peer': [{ peers: ['unknown', 'unknown'] }, { kind: 'wait' }],
    'a clone, or a name that has yet to move': [{ peers: ['rejected', 'rejected'] }, { kind: 'unrecognized' }],
    'a clone, with one peer down': [{ peers: ['unknown', 'rejected'] }, { kind: 'unrecognized' }]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(decideAddresses({ ...NO_EVIDENCE, ...facts }), expected, name)
  }
})

t.test('only the same member, running elsewhere, proves that the data is a copy', async t => {
  const cases: Record<string, [Omit<StartFacts, 'memberId'>, 'start' | 'copy']> = {
    'no response': [{ respondingIds: [], isRunningHere: false }, 'start'],
    'another member has the old address': [{ respondingIds: ['b'], isRunningHere: false }, 'start'],
    'its own etcd responds': [{ respondingIds: ['a'], isRunningHere: true }, 'start'],
    'the original responds': [{ respondingIds: ['a'], isRunningHere: false }, 'copy']
  }
  for (const [name, [facts, kind]] of Object.entries(cases)) {
    t.strictSame(decideStart({ memberId: 'a', ...facts }), { kind }, name)
  }
})
