import t from 'tap'
import { compareClusters } from '../../../../src/etcd/cluster-identity.ts'
import type { ClusterMatch } from '../../../../src/etcd/cluster-identity.ts'
import {
  decideServerQuery, decideTokenUse, identifyMember, preferMembers
} from '../../../../src/member/join/token-rules.ts'
import type {
  MemberPreference, RestartFacts, ServerQuery, StoppedMember, TokenDecision
} from '../../../../src/member/join/token-rules.ts'

const RESTART: RestartFacts = { isNamed: false, isService: false, isMove: false, hasSameCa: true, knowsServers: true }
const NEW_URL = { knowsServers: false }
const NEW_CA = { knowsServers: false, hasSameCa: false }
const NAMED = { isNamed: true }
const MOVE = { isMove: true }

function stopped (name: string, facts: Partial<StoppedMember> = {}): StoppedMember {
  return { name, isActive: true, matchesMoveAside: false, matchesPeerUrl: false, knowsServers: false, ...facts }
}

t.test('a join that names no member prefers the one that its options fit', async t => {
  const [a, b] = [stopped('a'), stopped('b')]
  const familiar = { knowsServers: true }
  const prefer = (...names: string[]): MemberPreference => ({ kind: 'prefer', names })
  const ambiguous: MemberPreference = { kind: 'ambiguous', names: ['a', 'b'] }
  const cases: Record<string, [StoppedMember[], hasPeerUrl: boolean, MemberPreference]> = {
    'no member': [[], true, prefer()],
    'nothing to tell them apart': [[a, b], false, prefer()],
    'the token\'s servers': [[a, stopped('b', familiar)], false, prefer('b')],
    'the token\'s servers, for a move': [[a, stopped('b', familiar)], true, prefer('b')],
    'the peer URL first': [[stopped('a', familiar), stopped('b', { matchesPeerUrl: true })], true, prefer('b')],
    '--move-aside before that':
      [[stopped('a', { matchesPeerUrl: true }), stopped('b', { matchesMoveAside: true })], true, prefer('b')],
    'a move of the only member': [[a, stopped('b', { isActive: false })], true, prefer()],
    'a move of either': [[a, b], true, ambiguous],
    'a move of either, in one cluster': [[stopped('a', familiar), stopped('b', familiar)], true, ambiguous]
  }
  for (const [name, [members, hasPeerUrl, preference]] of Object.entries(cases)) {
    t.strictSame(preferMembers(members, hasPeerUrl), preference, name)
  }
})

t.test('a start waits for the token\'s server only if the token could change something', async t => {
  const service = { isNamed: true, isService: true }
  const cases: Record<string, [Partial<RestartFacts>, ServerQuery]> = {
    'a restart that could be refused': [{}, 'await'],
    'an ordinary restart of a named member': [NAMED, 'background'],
    'an ordinary restart of a service': [service, 'skip'],
    'a move of a named member': [{ ...NAMED, ...MOVE }, 'await'],
    'a move of another': [MOVE, 'await'],
    'new servers': [NEW_URL, 'await'],
    'a service with a new CA': [{ ...service, ...NEW_CA }, 'await']
  }
  for (const [name, [facts, query]] of Object.entries(cases)) {
    t.equal(decideServerQuery({ ...RESTART, ...facts }), query, name)
  }
})

t.test('a cluster with the member\'s ID is its own only if it lists the member', async t => {
  const ids = { memberId: '1', clusterId: 'a' }
  const member = identifyMember(ids, true)
  t.equal(compareClusters(member, {}), 'unknown')
  t.equal(compareClusters(member, { clusterId: 'b', memberIds: ['1'] }), 'other')
  t.equal(compareClusters(member, { clusterId: 'a' }), 'same', 'without quorum')
  t.equal(compareClusters(member, { clusterId: 'a', memberIds: ['1', '2'] }), 'same')
  t.equal(compareClusters(member, { clusterId: 'a', memberIds: ['2'] }), 'unlisted')
  t.equal(compareClusters(identifyMember(ids, false), { clusterId: 'a', memberIds: ['2'] }), 'same', 'evicted')
})

t.test('a token changes only a member of its own cluster', async t => {
  const cases: Record<string, [Partial<RestartFacts>, ClusterMatch, TokenDecision]> = {
    'servers with a new issuer': [NEW_CA, 'same', 'use-token'],
    'a confirmed move': [MOVE, 'same', 'use-token'],
    'a server that is down': [{}, 'unknown', 'use-token'],
    'other servers with the same CA, which are down': [NEW_URL, 'unknown', 'ignore-token'],
    'the same, for a named member': [{ ...NAMED, ...NEW_URL }, 'unknown', 'use-token-and-warn'],
    'a silent server with another CA': [{ ...NAMED, ...NEW_CA }, 'unknown', 'ignore-token'],
    'an unconfirmed move': [MOVE, 'unknown', 'refuse'],
    'an unconfirmed move of a named member': [{ ...NAMED, ...MOVE }, 'unknown', 'use-token'],
    'another cluster': [NEW_CA, 'other', 'refuse'],
    'another cluster behind the same server': [{}, 'other', 'refuse'],
    'a re-created cluster': [{}, 'unlisted', 'refuse'],
    'a re-created cluster, for a named member': [NAMED, 'unlisted', 'ignore-token'],
    'another cluster, for a named member': [NAMED, 'other', 'ignore-token'],
    'the same, with another peer URL': [{ ...NAMED, ...MOVE }, 'other', 'ignore-token-and-move']
  }
  for (const [name, [facts, cluster, decision]] of Object.entries(cases)) {
    t.equal(decideTokenUse({ ...RESTART, ...facts }, cluster), decision, name)
  }
})

t.test('in every combination, a named member starts, and silence alone refuses no start', async t => {
  let combinations = [RESTART]
  for (const fact of Object.keys(RESTART)) {
    combinations = combinations.flatMap(facts => [{ ...facts, [fact]: true }, { ...facts, [fact]: false }])
  }
  const listViolations = (holds: (facts: RestartFacts) => boolean): RestartFacts[] =>
    combinations.filter(facts => !holds(facts))
  const starts = (facts: RestartFacts, cluster: ClusterMatch): boolean => decideTokenUse(facts, cluster) !== 'refuse'
  t.strictSame(listViolations(facts => starts(facts, 'same')), [])
  t.strictSame(listViolations(facts => starts(facts, 'other') === facts.isNamed), [])
  t.strictSame(listViolations(facts => starts(facts, 'unknown') === (facts.isNamed || !facts.isMove)), [])
  t.strictSame(listViolations(facts => !decideTokenUse(facts, 'other').startsWith('use-token')), [])
})
