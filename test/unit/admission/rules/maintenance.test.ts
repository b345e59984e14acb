import t from 'tap'
import { advanceCountdowns } from '../../../../src/admission/rules/cleanup.ts'
import { decideEnd, decideTurn } from '../../../../src/admission/rules/maintenance.ts'
import type { EndRequest, EndStart, TurnRequest } from '../../../../src/admission/rules/maintenance.ts'
import { assessQuorum, promotionBlocker } from '../../../../src/admission/rules/quorum.ts'
import { decideRemoval } from '../../../../src/admission/rules/removal.ts'
import type { ClusterView, JoinRequest, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { decideJoin } from '../../../../src/admission/rules/verdict.ts'
import { findDegradation } from '../../../../src/cluster/defrag/rules.ts'
import {
  dead, inMaintenance, learner, lockHeldFor, policy, records, request, restarting, unreachable, unstarted, view, voter
} from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]
const five = [...three, voter('m4'), voter('m5')]
const NAMES_M3 = /m3 \(\w+\) is in maintenance \(new disk\) until ops@m1 runs `lockkeeper maintenance end \w+`/

const OPERATOR = { user: 'ops@m1', allowOutage: false }
const RESTART = { user: 'root@m1', allowOutage: false, isRestart: true }

const server = (version: string): Pick<ClusterView, 'replicas'> =>
  ({ replicas: [{ id: 'r1', address: 'https://m2:9443', version, caFingerprint: '' }] })
const lockFor = (operation: 'defrag' | 'maintenance'): Pick<ClusterView, 'lock'> =>
  ({ lock: { value: { ...lockHeldFor('m2').value, operation }, createRevision: 5n } })
const linkedTo = (member: ObservedMember, peer: ObservedMember): ObservedMember =>
  ({ ...member, connectedPeers: [peer.id] })

/** The first member asks for its turn. The expectation is a verdict's kind, or its reason. */
const cases: Record<string, readonly [view: ClusterView, expected: string, detail?: RegExp]> = {
  'one of three healthy voters': [view(three), 'begin'],
  'another of three is down': [view([m1, m2, dead(m3)]), 'MemberDown', /m3 \(\w+\) is down/],
  'another of five is down': [view([...five.slice(0, 4), dead(voter('m5'))]), 'begin'],
  'the others are linked only through this one':
    [view([m1, linkedTo(m2, m1), linkedTo(m3, m1)]), 'MemberDown', /not connected to each other/],
  'another has the turn, and still runs': [view(three, inMaintenance(m3)), 'MaintenanceInProgress', NAMES_M3],
  'another of five has the turn': [view(five, inMaintenance(m3)), 'MaintenanceInProgress'],
  'it has the turn already': [view(three, inMaintenance(m1)), 'begin'],
  'it has the turn, and another voter has failed since': [view([m1, m2, dead(m3)], inMaintenance(m1)), 'MemberDown'],
  'another is restarting': [view(three, restarting(m2)), 'MaintenanceInProgress', /m2 .* is restarting/],
  'it is restarting, as when a stop hook asks': [view(three, restarting(m1)), 'begin'],
  'a member is pending': [view([...three, unstarted('m4')]), 'JoinInProgress'],
  'the join lock is held': [view(three, { lock: lockHeldFor('m4') }), 'JoinInProgress'],
  'a defragmentation runs': [view(three, lockFor('defrag')), 'Defragmenting'],
  'another is beginning': [view(three, lockFor('maintenance')), 'JoinInProgress', /m2 .* take its turn/],
  'an alarm is active': [view(three, { alarms: ['NOSPACE'] }), 'Alarm'],
  'admission is paused': [view(three, { pause: { user: 'ops', reason: '', since: '' } }), 'begin'],
  'quorum is lost': [view([m1, dead(m2), dead(m3)], { stale: true }), 'NoQuorum'],
  'it is down already, during a join': [view([dead(m1), m2, m3, learner('m4')]), 'JoinInProgress'],
  'it is down already': [view([dead(m1), m2, m3]), 'begin'],
  'it refuses connections, and the quorum needs it': [view([dead(m1), m2, dead(m3)]), 'MemberDown'],
  'it is down, and another has the turn': [view([dead(m1), m2, m3], inMaintenance(m3)), 'MaintenanceInProgress'],
  'it is down already, and is being removed': [view([dead(m1), m2, m3], { lock: lockHeldFor('m1') }), 'JoinInProgress'],
  'it is down already, but is still joining': [view([dead(learner('m1')), m2, m3]), 'JoinInProgress'],
  'it is only silent, and the quorum may need it': [view([unreachable(m1), m2, dead(m3)]), 'MemberDown'],
  'the only voter': [view([m1]), 'OutageNotAccepted'],
  'one of two voters': [view([m1, m2]), 'OutageNotAccepted'],
  'another tool\'s learner beside one voter': [view([learner('m1'), m2], { records: new Map() }), 'begin'],
  'a server ignores maintenance': [view(three, server('0.1.0')), 'ServerOutdated', /https:\/\/m2:9443/],
  'a server is newer': [view(three, server('0.10.0')), 'begin']
}

for (const [name, [cluster, expected, detail]] of Object.entries(cases)) {
  t.test(`a turn is requested: ${name}`, async t => {
    const verdict = decideTurn(cluster, cluster.members[0]!, OPERATOR)
    t.equal('reason' in verdict ? verdict.reason : verdict.kind, expected)
    if (detail !== undefined) t.match(verdict, { detail })
  })
}

t.test('consent covers only the outage that a small cluster cannot avoid', async t => {
  const decide = (members: readonly ObservedMember[]): string =>
    decideTurn(view(members), m1, { ...OPERATOR, allowOutage: true }).kind
  t.same([[m1], [m1, m2], [m1, m2, dead(m3)]].map(decide), ['begin', 'begin', 'wait'])
})

t.test('the holder of the join lock does not wait for itself', async t => {
  t.same(decideTurn(view(three, lockFor('maintenance')), m1, OPERATOR, 5n), { kind: 'begin' })
})

t.test('a member in maintenance counts as down, although it runs', async t => {
  const waits = { kind: 'wait', reason: 'MemberDown', detail: NAMES_M3 }
  const context = { policy, mustYield: false }
  t.match(decideJoin(view(three, inMaintenance(m3)), request('m9'), context), waits)
  t.same(decideJoin(view(five, inMaintenance(m3)), request('m9'), context), { kind: 'admit' })
  t.match(decideRemoval(view(three, inMaintenance(m3)), m2), waits)
  t.same(decideRemoval(view(three, inMaintenance(m3)), m3), { kind: 'remove' }, 'it can be removed itself')
  t.match(promotionBlocker(view([m3, learner('m4')], inMaintenance(m3)), learner('m4')), NAMES_M3)
  t.ok(promotionBlocker(view([m1, learner('m4')], inMaintenance(learner('m4'))), learner('m4')), 'also as a learner')
  t.match(findDegradation(view(three, inMaintenance(m3))), waits)
  t.equal(assessQuorum(view([m1, dead(m2), m3], inMaintenance(m3))), 'confirmed', 'etcd still serves')
})

t.test('a member in maintenance never counts as dead', async t => {
  const owners = records({ m3: { secretHash: 'secret' } })
  const cluster = view([m1, m2, dead(m3, 86_400_000)], { ...inMaintenance(m3), records: owners })
  const traffic = { leader: m1.id, receivedBytes: new Map() }
  t.equal(advanceCountdowns(new Map(), cluster, traffic, 0).size, 0, 'cleanup does not count down')

  const decide = (overrides: Partial<JoinRequest>): object =>
    decideJoin(cluster, request('m3', overrides), { policy: { ...policy, deadMemberTimeoutMs: 1 }, mustYield: false })
  t.match(decide({}), { kind: 'wait', isJoinerSpecific: true, detail: NAMES_M3 }, 'a joiner needs proof')
  t.match(decide({ node: 'm9' }), { reason: 'PeerURLInUse' }, 'no joiner waits for its cleanup')
  t.match(decide({ secretHash: 'secret' }), { kind: 'replace' }, 'its owner replaces it')
  t.match(decide({ hostProof: { kind: 'challenge', member: m3.id } }), { kind: 'replace' }, 'and so does its host')
})

t.test('an operator\'s turn has one holder', async t => {
  const verdict = decideTurn(view(three, inMaintenance(m1)), m1, { ...OPERATOR, user: 'bob@m1' })
  t.match(verdict, { reason: 'MaintenanceInProgress', detail: 'ops@m1' })
})

const FORCED = { ...RESTART, force: true }
const restartCases: Record<string, readonly [view: ClusterView, request: TurnRequest, expected: string]> = {
  'a healthy cluster': [view(three), RESTART, 'begin'],
  'within an operator\'s turn': [view([m1, m2, dead(m3)], inMaintenance(m1)), RESTART, 'pass'],
  'within its own turn': [view(three, restarting(m1)), RESTART, 'pass'],
  'another of five has the turn': [view(five, restarting(m3)), RESTART, 'MaintenanceInProgress'],
  'a server ignores turns': [view(three, server('0.1.0')), RESTART, 'begin'],
  'two voters, even if the other has the turn': [view([m1, m2], inMaintenance(m2)), RESTART, 'OutageNotAccepted'],
  'forced beside a voter that is down': [view([m1, m2, dead(m3)]), FORCED, 'begin'],
  'forced beside a pending member': [view([...three, unstarted('m4')]), FORCED, 'begin'],
  'forced while the join lock is held': [view(three, { lock: lockHeldFor('m4') }), FORCED, 'JoinInProgress'],
  'forced during another turn': [view(three, restarting(m3)), FORCED, 'MaintenanceInProgress']
}

for (const [name, [cluster, turnRequest, expected]] of Object.entries(restartCases)) {
  t.test(`a restart asks for a turn: ${name}`, async t => {
    const verdict = decideTurn(cluster, m1, turnRequest)
    t.equal('reason' in verdict ? verdict.reason : verdict.kind, expected)
  })
}

const NOON = '2027-01-09T12:00:00.000Z'
const atNoon = inMaintenance(m1, NOON)
const repeatedAtNoon = { maintenance: { ...atNoon.maintenance!, since: '2027-01-09T09:00:00.000Z', repeatedAt: NOON } }
type EndCase = readonly [Partial<ClusterView>, Partial<EndRequest>, EndStart, expected: string]
const endCases: Record<string, EndCase> = {
  'an operator\'s turn': [atNoon, {}, {}, 'end'],
  'no turn': [{}, {}, {}, 'no-turn'],
  'another member\'s turn': [inMaintenance(m2), { force: true }, {}, 'no-turn'],
  'a stale view': [{ stale: true }, {}, {}, 'QuorumUnknown'],
  'a restart\'s turn, for an operator': [restarting(m1), {}, {}, 'no-turn'],
  'a restart\'s turn, by force': [restarting(m1), { force: true }, {}, 'end'],
  'a restart\'s turn, for the restart': [restarting(m1), { isRestart: true }, {}, 'end'],
  'an operator\'s turn, for a restart': [atNoon, { isRestart: true, force: true }, {}, 'no-turn'],
  'its holder\'s turn': [atNoon, { holder: 'ops@m1' }, {}, 'end'],
  'another holder\'s turn': [atNoon, { holder: 'member m1' }, {}, 'TurnNotOwned'],
  'the turn that it first read': [atNoon, {}, { modRevision: 7n, requestedAtMs: 0 }, 'end'],
  'a turn that has changed since': [atNoon, { force: true }, { modRevision: 6n }, 'TurnNotOwned'],
  'a turn from before its wait for etcd': [atNoon, {}, { requestedAtMs: Date.parse(NOON) + 1 }, 'end'],
  'a turn taken during that wait': [atNoon, {}, { requestedAtMs: Date.parse(NOON) - 1 }, 'TurnNotOwned'],
  'a turn repeated during that wait': [repeatedAtNoon, {}, { requestedAtMs: Date.parse(NOON) - 1 }, 'TurnNotOwned']
}

for (const [name, [fields, endRequest, start, expected]] of Object.entries(endCases)) {
  t.test(`an end meets ${name}`, async t => {
    const verdict = decideEnd(view(three, fields), { memberId: m1.id, force: false, ...endRequest }, start)
    t.equal('reason' in verdict ? verdict.reason : verdict.kind, expected)
  })
}
