import t from 'tap'
import { advanceCountdowns } from '../../../../src/admission/rules/cleanup.ts'
import { decideMaintenance } from '../../../../src/admission/rules/maintenance.ts'
import { assessQuorum, promotionBlocker } from '../../../../src/admission/rules/quorum.ts'
import { decideRemoval } from '../../../../src/admission/rules/removal.ts'
import type { ClusterView, JoinRequest, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { decideJoin } from '../../../../src/admission/rules/verdict.ts'
import { findDegradation } from '../../../../src/cluster/defrag/rules.ts'
import { decideTurn } from '../../../../src/platforms/systemd/quorum.ts'
import {
  dead, inMaintenance, learner, lockHeldFor, policy, records, request, unreachable, unstarted, view, voter
} from '../../../support/views.ts'

const m1 = voter('m1')
const m2 = voter('m2')
const m3 = voter('m3')
const three = [m1, m2, m3]
const five = [...three, voter('m4'), voter('m5')]
const NAMES_M3 = /m3 \(\w+\) is in maintenance \(new disk\) until `lockkeeper maintenance end \w+`/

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
  'an installer restarts a member': [view(three, { restartingHost: 'm2' }), 'MaintenanceInProgress', /on m2/],
  'a member is pending': [view([...three, unstarted('m4')]), 'JoinInProgress'],
  'the join lock is held': [view(three, { lock: lockHeldFor('m4') }), 'JoinInProgress'],
  'a defragmentation runs': [view(three, lockFor('defrag')), 'Defragmenting'],
  'another is beginning': [view(three, lockFor('maintenance')), 'JoinInProgress', /m2 .* begin its maintenance/],
  'an alarm is active': [view(three, { alarms: ['NOSPACE'] }), 'Alarm'],
  'admission is paused': [view(three, { pause: { user: 'ops', reason: '', since: '' } }), 'begin'],
  'quorum is lost': [view([m1, dead(m2), dead(m3)], { stale: true }), 'NoQuorum'],
  'it is down already, during a join': [view([dead(m1), m2, m3, learner('m4')]), 'begin-at-once'],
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
    const verdict = decideMaintenance(cluster, cluster.members[0]!, { allowOutage: false })
    t.equal('reason' in verdict ? verdict.reason : verdict.kind, expected)
    if (detail !== undefined) t.match(verdict, { detail })
  })
}

t.test('consent covers only the outage that a small cluster cannot avoid', async t => {
  const decide = (members: readonly ObservedMember[]): string =>
    decideMaintenance(view(members), m1, { allowOutage: true }).kind
  t.same([[m1], [m1, m2], [m1, m2, dead(m3)]].map(decide), ['begin', 'begin', 'wait'])
})

t.test('the holder of the join lock does not wait for itself', async t => {
  const context = { allowOutage: false, ownLockRevision: 5n }
  t.same(decideMaintenance(view(three, lockFor('maintenance')), m1, context), { kind: 'begin' })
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

t.test('an installer waits for a maintenance only if the quorum needs its member', async t => {
  const cluster = view(three, inMaintenance(m3))
  t.match(decideTurn(cluster, m1).awaited, NAMES_M3)
  t.match(decideTurn(cluster, undefined).awaited, NAMES_M3, 'or if it does not know its member')
  t.same(decideTurn(cluster, m3), { view: view(three) }, 'the host in maintenance may restart as before')
  t.equal(decideTurn(view(five, inMaintenance(m3)), m1).awaited, undefined)
  t.equal(decideTurn(cluster, { ...m1, ready: false }).awaited, undefined, 'a restart may repair a broken member')
  t.equal(decideTurn(view([m1, m2, dead(m3)]), m1).awaited, undefined)
})
