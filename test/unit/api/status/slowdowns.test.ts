import t from 'tap'
import type { ClusterView, PerformanceCounters, Slowdown } from '../../../../src/admission/rules/types.ts'
import { parseReplica } from '../../../../src/admission/state/codec.ts'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import { reportAdmission } from '../../../../src/api/status/report.ts'
import { combineSlowdowns, detectSlowdowns, listPublishedSlowdowns } from '../../../../src/api/status/slowdowns.ts'
import type { Sample } from '../../../../src/api/status/slowdowns.ts'
import { fakeMemberId, learner, lockHeldFor, policy, records, view, voter } from '../../../support/views.ts'

const [a, b, c] = [fakeMemberId('a'), fakeMemberId('b'), fakeMemberId('c')]
const members = [voter('a'), voter('b'), voter('c')]
const REPLICA = { id: 'r', address: 'https://r', version: '1', caFingerprint: 'f' }
/** A member that has had a bad past: 300 ms per fsync, and many elections. */
const BASE: PerformanceCounters =
  { walFsyncs: 1_000, walFsyncSeconds: 300, commits: 100, commitSeconds: 60, slowApplies: 500, leaderChanges: 50 }

type Change = Partial<PerformanceCounters> & { readonly roundTripMs?: number, readonly pingMs?: number }

/** Builds a sample, in which the counters of the named members exceed {@link BASE} by the given amounts. */
function sample (atSeconds: number, changes: Readonly<Record<string, Change>> = {}): Sample {
  const measurements = ['a', 'b', 'c'].map(name => {
    const { roundTripMs = 1, pingMs, ...added } = changes[name] ?? {}
    const counters = { ...BASE }
    for (const key of Object.keys(added) as Array<keyof PerformanceCounters>) counters[key] += added[key] ?? 0
    return [fakeMemberId(name), { counters, roundTripMs, pingMs }] as const
  })
  return { atMs: atSeconds * 1_000, members: new Map(measurements) }
}

const SLOW_DISK = { walFsyncs: 10, walFsyncSeconds: 4 }
const FAST_DISK = { walFsyncs: 10, walFsyncSeconds: 0.01 }
const far = (roundTripMs: number): Sample[] => [0, 1, 2].map(second => sample(second, { c: { roundTripMs } }))

t.test('detects the recent causes of a slow cluster, and nothing else', async t => {
  const after = (changes: Record<string, Change>): Sample[] => [sample(0), sample(10, changes)]
  const cases: Record<string, readonly [readonly Sample[], ReadonlyArray<Partial<Slowdown>>]> = {
    'no samples': [[], []],
    'a bad past': [after({ b: FAST_DISK }), []],
    'a slow disk': [after({ b: SLOW_DISK }), [{ cause: 'wal-fsync', memberId: b, value: 400, windowMs: 10_000 }]],
    'two slow disks': [after({ b: SLOW_DISK, c: SLOW_DISK }), [{ memberId: b }, { memberId: c }]],
    'a modest disk': [after({ b: { walFsyncs: 10, walFsyncSeconds: 0.5, commits: 10, commitSeconds: 1 } }), []],
    'a disk that was slow over a minute ago': [[...after({ b: SLOW_DISK }), sample(61, { b: SLOW_DISK })], []],
    'slow commits': [after({ b: { commits: 2, commitSeconds: 1 } }), [{ cause: 'commit', value: 500 }]],
    'only the disk, if it explains the rest':
      [after({ b: { ...SLOW_DISK, commits: 2, commitSeconds: 1, slowApplies: 99 } }), [{ cause: 'wal-fsync' }]],
    'many slow requests': [after({ b: { slowApplies: 10 } }), [{ cause: 'slow-applies', memberId: b, value: 10 }]],
    'a few slow requests': [after({ b: { slowApplies: 9 } }), []],
    'a restart': [after({ b: { walFsyncs: -999, commitSeconds: 9, commits: 1 } }), []],
    'frequent elections': [
      [sample(0), sample(200, { a: { leaderChanges: 3 }, b: { leaderChanges: 4 } })],
      [{ cause: 'leader-changes', memberId: b, value: 4, windowMs: 200_000 }]
    ],
    'a few elections': [after({ a: { leaderChanges: 3 }, b: { leaderChanges: 3 } }), []],
    'elections that a restart explains': [after({ a: { leaderChanges: 4 }, b: { walFsyncs: -999 } }), []],
    'old elections': [[...after({ a: { leaderChanges: 9 } }), sample(301, { a: { leaderChanges: 9 } })], []],
    'a starved member, whose disk only seems slow': [
      [900, 1, 1, 1, 800].map((pingMs, at) => sample(at, { b: { pingMs, ...at > 0 ? SLOW_DISK : {} } })),
      [{ cause: 'cpu', memberId: b, value: 800 }]
    ],
    'one slow ping': [[900, 1, 1].map((pingMs, at) => sample(at, { b: { pingMs } })), []],
    'pings that the distance explains':
      [[0, 1, 2].map(at => sample(at, { b: { pingMs: 600, roundTripMs: 200 } })), [{ cause: 'round-trip' }]],
    'a distant member': [far(201), [{ cause: 'round-trip', memberId: c, peerId: a, value: 200 }]],
    'a member within a tenth of the election timeout': [far(101), []],
    'one fast response among slow ones': [[...far(900), sample(3)], []],
    'too few responses': [far(900).slice(1), []],
    'a distant observer': [
      [0, 1, 2].map(at => sample(at, { a: { roundTripMs: 300 }, b: { roundTripMs: 310 }, c: { roundTripMs: 320 } })),
      []
    ]
  }
  for (const [name, [samples, expected]] of Object.entries(cases)) {
    const slowdowns = detectSlowdowns(samples, 1_000)
    t.equal(slowdowns.length, expected.length, name)
    t.has(slowdowns, expected, name)
  }
  t.strictSame(detectSlowdowns(far(201), 5_000), [], 'a distance that the election timeout allows for')
})

const slowDisk: Slowdown = { cause: 'wal-fsync', memberId: b, value: 400, windowMs: 60_000 }
const distance: Slowdown = { cause: 'round-trip', memberId: c, peerId: a, value: 200, windowMs: 60_000 }
const elections: Slowdown = { cause: 'leader-changes', memberId: a, value: 5, windowMs: 300_000 }

function publishing (...reports: ReadonlyArray<readonly Slowdown[]>): ClusterView {
  return view(members, { replicas: reports.map(slowdowns => ({ ...REPLICA, slowdowns })) })
}

t.test('reports once what several servers have published', async t => {
  const other = [{ ...slowDisk, value: 390 }, { ...distance, memberId: a, peerId: c }, { ...elections, memberId: b }]
  const slowdowns = [slowDisk, distance, elections]
  t.strictSame(listPublishedSlowdowns(publishing(slowdowns, other)), slowdowns)
})

t.test('ignores what is published about former members, for unknown causes, or before a loss of quorum', async t => {
  const unknown = { ...slowDisk, cause: 'new' } as unknown as Slowdown
  const former = fakeMemberId('former')
  const unusable = [unknown, { ...slowDisk, memberId: former }, { ...distance, peerId: former }]
  t.same(listPublishedSlowdowns(publishing(unusable)), [])
  t.same(listPublishedSlowdowns({ ...publishing([slowDisk]), stale: true }), [])
})

t.test('a registration is rejected if its slowdowns are malformed or too many', async t => {
  const parse = (slowdowns: unknown): unknown => parseReplica(JSON.stringify({ ...REPLICA, slowdowns }))
  t.has(parse([slowDisk]), { slowdowns: [slowDisk] })
  for (const slowdowns of [[{ ...slowDisk, value: -1e300 }], [{ ...slowDisk, x: {} }], Array(65).fill(slowDisk)]) {
    t.equal(parse(slowdowns), undefined)
  }
})

t.test('a new measurement overrules the servers on disks and distances, but not on elections', async t => {
  const cluster = publishing([slowDisk, distance, elections])
  t.strictSame(combineSlowdowns([sample(0), sample(1, { b: FAST_DISK })], cluster), [elections])
  t.strictSame(combineSlowdowns([sample(0), sample(1)], cluster), [slowDisk, elections], 'unless it saw no fsync')
  t.strictSame(combineSlowdowns([], cluster), [slowDisk, distance, elections])
})

t.test('a finding names the member, the figure and etcd\'s guidance', async t => {
  t.match(collectFindings(publishing([slowDisk, distance, elections]), policy), [
    { code: 'DiskSlow', severity: 'warning', message: /^The disk of b took 400 ms per fsync in the last 60 s.*10 ms/ },
    { code: 'NetworkSlow', message: /between c and a.*200 ms.*1000 ms/, remediation: /at least 2000/ },
    { code: 'LeaderUnstable', message: /changed 5 times in the last 300 s/ }
  ])
})

t.test('the status of a join gives the learner\'s slowdown, or else the leader\'s', async t => {
  const joining = { members: [...members, learner('n')], lock: lockHeldFor('n'), records: records({ n: {} }) }
  const explain = (...slowdowns: Slowdown[]): unknown =>
    reportAdmission({ ...publishing(slowdowns), ...joining }, policy).lock?.message
  const ofLeader = { ...slowDisk, memberId: a }
  t.match(explain(ofLeader, { ...slowDisk, memberId: fakeMemberId('n') }), /^the disk of n took 400 ms/)
  t.match(explain(slowDisk, ofLeader), /^the disk of a took/)
  t.equal(explain(slowDisk), null)
})
