import t from 'tap'
import {
  assessService, chooseFence, decideFence, findKeeperBlocker, findLatest, findUnverifiableRestore, isServingNow,
  lastIssueTimeMs, latestPastMs, listCurrentSuccessors, listServingSuccessors, NEVER, quorumLossTimeoutMs,
  supersedeEarlierRestore, timeAfter
} from '../../../../src/member/fencing/rules.ts'
import type {
  Fence, FenceDecision, FenceFacts, KeeperFacts, QuorumHistory, ServingState
} from '../../../../src/member/fencing/rules.ts'
import { replaced } from '../notices.ts'

const HOUR_MS = 3_600_000

t.test('a cluster is serving once it has had quorum for a minute', async t => {
  const steady: QuorumHistory =
    { quorum: 'present', observedForMs: HOUR_MS, sinceLostMs: Infinity, etcdUptimeMs: HOUR_MS }
  const cases: Record<string, [Partial<QuorumHistory>, ServingState]> = {
    'steady': [{}, 'serving'],
    'rebooted 59 s ago': [{ observedForMs: 58_000, etcdUptimeMs: 59_999 }, 'not-serving'],
    'rebooted a minute ago': [{ observedForMs: 58_000, etcdUptimeMs: 60_000 }, 'serving'],
    'without quorum': [{ quorum: 'lost' }, 'not-serving'],
    'regained quorum 59 s ago': [{ sinceLostMs: 59_999 }, 'not-serving'],
    'regained quorum a minute ago': [{ sinceLostMs: 60_000 }, 'serving'],
    'in an election': [{ quorum: 'unknown' }, 'interrupted'],
    'in its first election': [{ quorum: 'unknown', observedForMs: 0, etcdUptimeMs: 0 }, 'not-serving'],
    'restarting beside its server': [{ quorum: 'unknown', etcdUptimeMs: 0 }, 'interrupted'],
    'just restarted beside its server': [{ etcdUptimeMs: 1_000 }, 'serving'],
    'beside a new server': [{ observedForMs: 0 }, 'serving'],
    'not yet seen by a new server': [{ observedForMs: 0, quorum: 'unknown' }, 'interrupted']
  }
  for (const [name, [history, expected]] of Object.entries(cases)) {
    t.equal(assessService({ ...steady, ...history }), expected, name)
  }
})

const [notice, later, future] = [replaced('a', 'b', 100), replaced('a', 'c', 200), replaced('a', 'd', 2_000)]
const byNotice: Fence = { notice, cause: 'notice' }
const byCommand: Fence = { notice, cause: 'command' }
const [RUN, UNDECIDED] = [{ kind: 'run' }, { kind: 'undecided' }] as const
const stop = (fence: Fence): FenceDecision => ({ kind: 'stop', fence })

function testFence (title: string, cases: Record<string, [Partial<FenceFacts>, FenceDecision]>): void {
  const starting: FenceFacts = {
    clusterId: 'a', fence: undefined, notices: [notice], servedAtMs: NEVER, service: 'not-serving',
    quorumIds: ['b', 'c', 'd'], isPeerServing: false, nowMs: 1_000
  }
  t.test(title, async t => {
    for (const [name, [facts, expected]] of Object.entries(cases)) {
      t.strictSame(decideFence({ ...starting, ...facts }), expected, name)
    }
  })
}

testFence('a notice stops a member unless its cluster has served since', {
  'never served': [{}, stop(byNotice)],
  'served before': [{ servedAtMs: 99 }, stop(byNotice)],
  'served at the same time': [{ servedAtMs: 100 }, RUN],
  'served since': [{ servedAtMs: 101 }, RUN],
  'serving': [{ service: 'serving' }, RUN],
  'in an election': [{ service: 'interrupted' }, UNDECIDED],
  'in an election, and served since': [{ service: 'interrupted', servedAtMs: 101 }, RUN],
  'a peer with a slow clock is serving': [{ isPeerServing: true, servedAtMs: 99 }, UNDECIDED],
  'no notice': [{ notices: [] }, RUN],
  'a notice against another cluster': [{ notices: [replaced('c', 'b', 100)] }, RUN],
  'the latest of several': [{ notices: [later, notice] }, stop({ notice: later, cause: 'notice' })]
})

testFence('a notice stops a member only while the successor is serving', {
  'no successor is': [{ quorumIds: [] }, { kind: 'report', notice }],
  'only another cluster is': [{ quorumIds: ['c'] }, { kind: 'report', notice }],
  'only the earlier of two is': [{ notices: [notice, later], quorumIds: ['b'] }, stop(byNotice)],
  'it no longer is, but the member has stopped': [{ fence: byNotice, quorumIds: [] }, stop(byNotice)]
})

t.test('a successor counts as serving if the cluster that replaced it is', async t => {
  const notices = [notice, replaced('b', 'c', 200), replaced('x', 'y', 300), replaced('b', 'a', 400)]
  t.same(listServingSuccessors('a', notices, ['b']), ['b'])
  t.same(listServingSuccessors('a', notices, ['c']), ['b', 'c'])
  t.same(listServingSuccessors('a', notices, ['a', 'y']), [], 'but not if the cluster itself or an unrelated one is')
})

testFence('a notice from the future stops no member until its time', {
  'early': [{ notices: [future], nowMs: 1_999 }, UNDECIDED],
  'due': [{ notices: [future], nowMs: 2_000 }, stop({ notice: future, cause: 'notice' })],
  'beside one that is due': [{ notices: [future, notice] }, stop(byNotice)]
})

testFence('a service record lifts the fence of a notice, but not that of a command', {
  'no record, and the notice is no longer sent': [{ fence: byNotice, notices: [] }, stop(byNotice)],
  'no record, and etcd has not died yet': [{ fence: byNotice, service: 'serving' }, stop(byNotice)],
  'a record': [{ fence: byNotice, servedAtMs: 101 }, RUN],
  'a record, and a later notice':
    [{ fence: byNotice, servedAtMs: 101, notices: [later] }, stop({ notice: later, cause: 'notice' })],
  'a command': [{ fence: byCommand, servedAtMs: 101, service: 'serving' }, stop(byCommand)],
  'a command, and a later notice': [{ fence: byCommand, notices: [later] }, stop(byCommand)]
})

t.test('a time that is more than a minute ahead is no evidence', async t => {
  t.equal(latestPastMs([5, 61_000, 61_001], 1_000), 61_000)
  t.equal(latestPastMs([61_001], 1_000), NEVER)
})

t.test('the latest notice is found in any order', async t => {
  t.equal(findLatest([notice, future, later]), future)
  t.equal(findLatest([future, later, notice]), future)
  t.equal(findLatest([]), undefined)
})

t.test('a cluster last issued a notice when it last replaced another', async t => {
  t.equal(lastIssueTimeMs('b', [replaced('x', 'b', 150), notice, later]), 150)
  t.equal(lastIssueTimeMs('a', [notice, later]), NEVER)
})

t.test('a new notice follows all others, even if the clock is behind', async t => {
  t.equal(timeAfter([notice, later], 1_000), 1_000)
  t.equal(timeAfter([later, notice], 200), 201)
  t.equal(timeAfter([], 5), 5)
})

t.test('of two restores of the same cluster, the later one supersedes the earlier one', async t => {
  const unrelated = replaced('x', 'c', 300)
  t.strictSame(supersedeEarlierRestore(notice, 'c', [unrelated, later]),
    { clusterId: 'b', supersededBy: 'c', peerUrl: later.peerUrl, issuedAt: later.issuedAt })
  const exceptions: Record<string, Parameters<typeof supersedeEarlierRestore>> = {
    'not the other way around': [later, 'b', [notice]],
    'not at the same time': [replaced('a', 'b', 200), 'c', [later]],
    'not itself': [notice, 'b', [replaced('a', 'b', 200)]],
    'only once': [notice, 'c', [later, replaced('b', 'c', 200)]],
    'not a restore of another cluster': [replaced('f', 'b', 100), 'c', [later]],
    'not on behalf of an ancestor': [notice, 'd', [later]]
  }
  for (const [name, args] of Object.entries(exceptions)) t.equal(supersedeEarlierRestore(...args), undefined, name)
})

t.test('quorum counts as lost after four election timeouts, and no sooner than ten seconds', async t => {
  t.equal(quorumLossTimeoutMs({ 'election-timeout': '5000' }), 20_000)
  for (const flags of [{ 'election-timeout': '1000' }, { 'election-timeout': 'x' }, {}, undefined]) {
    t.equal(quorumLossTimeoutMs(flags), 10_000)
  }
})

t.test('an undo stops every successor, except one that has been replaced since and has no quorum', async t => {
  const [toB, toC] = [replaced('a', 'b', 1), replaced('b', 'c', 2)]
  const [rival, backToB] = [replaced('a', 'c', 2), replaced('c', 'b', 3)]
  t.strictSame(listCurrentSuccessors([toB, toC], []), [toC])
  t.strictSame(listCurrentSuccessors([toB, toC], ['b']), [toB, toC])
  t.strictSame(listCurrentSuccessors([toB, rival], []), [toB, rival])
  t.strictSame(listCurrentSuccessors([toB, toC, backToB], []), [backToB])
})

t.test('a record shows current service only within a minute of its time', async t => {
  const record = { clusterId: 'a', isServing: true, servedAt: new Date(1_000_000).toISOString() }
  const offsetsMs = [-60_001, -60_000, 60_000, 60_001]
  t.same(offsetsMs.map(offsetMs => isServingNow(record, 1_000_000 + offsetMs)), [false, true, true, false])
  t.notOk(isServingNow({ ...record, isServing: false }, 1_000_000))
})

t.test('a new fence replaces the stored one, unless a notice would replace an order', async t => {
  const createFence = (cause: Fence['cause']): Fence => ({ cause, notice: replaced('a', 'b', 1) })
  for (const [storedCause, addedCause, expected] of [
    [undefined, 'notice', 'added'], ['notice', 'notice', 'added'], ['notice', 'command', 'added'],
    ['command', 'command', 'added'], ['command', 'notice', 'stored']
  ] as const) {
    const fences = { stored: storedCause && createFence(storedCause), added: createFence(addedCause) }
    t.equal(chooseFence(fences.stored, fences.added), fences[expected], `${addedCause} after ${String(storedCause)}`)
  }
})

t.test('under a new CA, another restore of a predecessor is found by its claim', async t => {
  const own = { ...replaced('a', 'c', 200), hasNewCa: true }
  const other = replaced('a', 'b', 100)
  t.equal(findUnverifiableRestore([own], { servingClusterId: 'b', notices: [other] }), other)
  t.equal(findUnverifiableRestore([own], { notices: [other] }), undefined, 'without quorum')
  t.equal(findUnverifiableRestore([own], { servingClusterId: 'c', notices: [own] }), undefined, 'this cluster')
  const unrelated = { servingClusterId: 'b', notices: [replaced('d', 'b', 100)] }
  t.equal(findUnverifiableRestore([own], unrelated), undefined, 'of another predecessor')
  const underSameCa = [replaced('a', 'c', 200)]
  t.equal(findUnverifiableRestore(underSameCa, { servingClusterId: 'b', notices: [other] }), undefined, 'verifiable')
})

t.test('only a cluster that takes writes may stop another', async t => {
  t.equal(findKeeperBlocker({ hasQuorum: true, alarms: [] }), undefined)
  const cases: Record<string, [KeeperFacts, summary: RegExp, hint: RegExp]> = {
    'without quorum': [{ hasQuorum: false, alarms: [] }, /quorum/, /lockkeeper status/],
    'full': [{ hasQuorum: true, alarms: ['NOSPACE'] }, /NOSPACE/, /lockkeeper status/],
    'full, without the quorum that defrag needs': [{ hasQuorum: false, alarms: ['NOSPACE'] }, /quorum/, /status/],
    'corrupt, which also fails reads': [{ hasQuorum: false, alarms: ['CORRUPT'] }, /CORRUPT/, /lockkeeper doctor/],
    'full and corrupt': [{ hasQuorum: true, alarms: ['NOSPACE', 'CORRUPT'] }, /CORRUPT/, /lockkeeper doctor/]
  }
  for (const [name, [facts, summary, hint]] of Object.entries(cases)) {
    t.match(findKeeperBlocker(facts), { summary, hint }, name)
  }
})
