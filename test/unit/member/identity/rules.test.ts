import t from 'tap'
import { decideAddresses, decideClone } from '../../../../src/member/identity/rules.ts'
import type {
  CertAddressDecision, CertAddressFacts, CloneDecision, CloneFacts
} from '../../../../src/member/identity/rules.ts'

const NO_EVIDENCE: CertAddressFacts = {
  isKnownCopy: false, isNewMember: false, hasStableIdentity: false, hasPeerAddress: false, hasQuorum: false, peers: []
}
const ADD: CertAddressDecision = { kind: 'add', isUrgent: false }
const ADD_NOW: CertAddressDecision = { kind: 'add', isUrgent: true }

t.test('a member adds an address only on evidence that its peer URL leads to this host', async t => {
  const cases: Record<string, [Partial<CertAddressFacts>, CertAddressDecision]> = {
    'a new member': [{ isNewMember: true }, ADD],
    'a pod, before DNS has its address': [{ hasStableIdentity: true }, ADD],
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
    'the machine from which the member was moved': [
      { isKnownCopy: true, hasPeerAddress: true, peers: ['accepted'] }, { kind: 'unrecognized' }
    ],
    'a clone, with one peer down': [{ peers: ['unknown', 'rejected'] }, { kind: 'unrecognized' }]
  }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(decideAddresses({ ...NO_EVIDENCE, ...facts }), expected, name)
  }
})

t.test('only the same member, running elsewhere, proves that the data is a copy', async t => {
  const ids = { memberId: 'a', clusterId: 'c' }
  const sighting = { url: 'https://10.0.0.4:2379', raftIndex: 50 }
  const original = { ...ids, ...sighting }
  const otherMember = { ...original, memberId: 'b', url: 'https://10.0.0.3:2379' }
  const start: CloneDecision = { kind: 'start' }
  const copy: CloneDecision = { kind: 'copy', original: sighting }
  const cases: Record<string, [Partial<CloneFacts>, CloneDecision]> = {
    'no response': [{}, start],
    'another member has the old address': [{ responders: [otherMember] }, start],
    'another cluster has a member with the same ID': [{ responders: [{ ...original, clusterId: 'd' }] }, start],
    'its own etcd responds': [{ responders: [original], isRunningHere: true }, start],
    'the original responds': [{ responders: [otherMember, original] }, copy],
    'the same member responds, with older data': [{ responders: [original], appliedIndex: 60 }, copy],
    'the original has advanced since': [{ responders: [original], original: { ...sighting, raftIndex: 45 } }, copy],
    'the original is down, but was ahead at an earlier start': [{ original: sighting, appliedIndex: 49 }, copy],
    'the other host is down, and was not ahead': [{ original: sighting, appliedIndex: 50 }, start]
  }
  const ordinary = { ...ids, appliedIndex: 40, original: undefined, responders: [], isRunningHere: false }
  for (const [name, [facts, expected]] of Object.entries(cases)) {
    t.strictSame(decideClone({ ...ordinary, ...facts }), expected, name)
  }
})
