/** Single decisions. test/tools/explorer/election.test.ts checks what follows from them. */
import t from 'tap'
import { EMPTY_HISTORY, recordPoll } from '../../../../../src/cluster/bootstrap/election/history.ts'
import type { PollHistory } from '../../../../../src/cluster/bootstrap/election/history.ts'
import { describeWait } from '../../../../../src/cluster/bootstrap/election/messages.ts'
import type { WaitContext } from '../../../../../src/cluster/bootstrap/election/messages.ts'
import { buildReport } from '../../../../../src/cluster/bootstrap/election/report.ts'
import { decideElection, decideInit, resumeBallot } from '../../../../../src/cluster/bootstrap/election/rules.ts'
import type {
  Ballot, ElectionFacts, ElectionStep, HostSighting, Sighting, Statement, StoredBallot, WaitReason
} from '../../../../../src/cluster/bootstrap/election/rules.ts'
import { formatLine } from '../../../../../src/lib/message.ts'

const TERMS = { electionId: 'e', expect: 3 }
const SERVER: Sighting = { kind: 'server', url: 'https://10.0.0.9:9443' }
const SILENT: Sighting = { kind: 'silent', url: 'https://10.0.0.8:9443', detail: 'ECONNREFUSED' }
const UNVERIFIED = { kind: 'unverified', url: 'https://10.0.0.7:9443', cause: 'ca', detail: 'CERT_REJECTED' } as const
const OTHER_GROUP: Sighting = { ...UNVERIFIED, cause: 'name' }
const SELF: Sighting = { kind: 'self', url: 'https://10.0.0.2:9443' }
const DIALED = { dialers: ['10.0.0.19'] }

function host (diskId: string, changes: Partial<Statement> = {}): HostSighting {
  const statement = { ...TERMS, diskId, node: `host-${diskId}`, role: 'candidate', ...changes } as const
  return { kind: 'host', url: `https://10.0.0.${diskId}:9443`, statement }
}

/** This host has the disk 2. */
function facts (own: Partial<Ballot>, sightings: Sighting[], changes: Partial<ElectionFacts> = {}): ElectionFacts {
  const ballot = { diskId: '2', role: 'candidate', ...own } as const
  const window = { opensAtMs: 0, closesAtMs: 9 }
  return { ...TERMS, ballot, sightings, dialers: [], window, nowMs: 5, ...changes }
}

const write = (ballot: Partial<Ballot>): ElectionStep =>
  ({ kind: 'write', ballot: { diskId: '2', role: 'candidate', ...ballot } })
const TO_SELF = { promise: '2' }
const PROMISERS = [host('3', TO_SELF), host('4', TO_SELF)]

t.test('a host promises, withdraws, founds or joins', async t => {
  const cases: Array<[string, ElectionFacts, ElectionStep]> = [
    ['the lowest disk', facts({}, [host('1'), host('3')]), write({ promise: '1' })],
    ['not one that has withdrawn', facts({}, [host('1', { role: 'withdrawn' }), host('3')]), write(TO_SELF)],
    ['a founder before any other', facts({}, [host('1'), host('3', { role: 'founder' })]), write({ promise: '3' })],
    ['a lower host appears', facts(TO_SELF, [host('1')]), write({ ...TO_SELF, role: 'withdrawn' })],
    ['its founder has withdrawn', facts({ promise: '1' }, [host('1', { role: 'withdrawn' })]),
      write({ promise: undefined })],
    ['all have promised', facts(TO_SELF, [...PROMISERS, SILENT]), write({ ...TO_SELF, role: 'founder' })],
    ['and that is stored', facts({ ...TO_SELF, role: 'founder' }, PROMISERS), { kind: 'found' }],
    ['a server outranks promises', facts(TO_SELF, [...PROMISERS, SERVER]), write({ ...TO_SELF, role: 'joiner' })],
    ['and the deadline', facts({ role: 'joiner' }, [SERVER, UNVERIFIED], { nowMs: 9 }), { kind: 'join' }],
    ['and a dialer', facts({}, [SERVER], DIALED), write({ role: 'joiner' })],
    ['only itself, while a host waits for a silent one', facts({}, [host('1', { promise: '0' }), host('10')]),
      write(TO_SELF)]
  ]
  for (const [name, given, step] of cases) t.same(decideElection(given), step, name)
})

function remember (ballot: Partial<Ballot>, ...polls: Sighting[][]): PollHistory {
  return polls.reduce((history, poll) => recordPoll(history, poll, facts(ballot, []).ballot), EMPTY_HISTORY)
}

function explain (reason: WaitReason, given: ElectionFacts, context: Partial<WaitContext> = {}): string {
  const lasting = { history: EMPTY_HISTORY, hasLasted: true, reliesOnToken: false }
  return formatLine(describeWait(reason, given, { ...lasting, ...context }))
}

t.test('a host that waits says for whom', async t => {
  const withdrawn = { role: 'withdrawn' } as const
  const cases: Array<[WaitReason, ElectionFacts, RegExp]> = [
    ['too-few-hosts', facts({}, [host('1'), SILENT]),
      /found 2: this one, host-1 \(10.0.0.1:9443\).*10.0.0.8:9443 \(ECONN/],
    ['too-few-hosts', facts({ ...TO_SELF, role: 'founder' }, [SILENT]), /found 1/],
    ['promises', facts(TO_SELF, [host('3', TO_SELF), host('4')]), /for host-4 \S+ to promise/],
    ['founder', facts({ promise: '1' }, [host('1')]), /for host-1 \S+ to create/],
    ['founder', facts({ promise: '1' }, [host('3'), host('4')]), /silent.*new election: stop all hosts/],
    ['founder', facts(TO_SELF, [host('1', { promise: '0' }), host('3')]), /silent.*stop all hosts/],
    ['founder', facts(withdrawn, [host('1', { promise: '0' }), host('3')]), /silent.*stop all hosts/],
    ['dialed', facts(TO_SELF, PROMISERS, DIALED), /etcd at 10.0.0.19 keeps dialing/],
    ['unverified', facts({}, [OTHER_GROUP]), /for another name, responds at 10.0.0.7.*remove it from the name/],
    ['unverified', facts({}, [{ ...UNVERIFIED, cause: 'time' }]), /may be wrong.*10.0.0.7.*Synchronize the clocks/],
    ['no-candidate', facts(withdrawn, [host('1', withdrawn), host('3', withdrawn)]), /withdrawn/],
    ['unverified', facts(TO_SELF, [...PROMISERS, UNVERIFIED]), /10.0.0.7:9443 \(CERT_REJECTED/],
    ['other-terms', facts({}, [host('1', { expect: 5 }), host('3')]), /because host-1 \S+ has another/],
    ['twin', facts({}, [host('2'), host('3')]), /host-2 \S+ is a copy/],
    ['listening', facts({}, [host('1'), host('3')], { dialers: undefined }), /for 3 empty hosts/],
    ['cluster-seen', facts({ role: 'joiner' }, [host('1'), host('3')]), /only joins/],
    ['deadline-passed', facts(TO_SELF, PROMISERS, { nowMs: 9 }), /passed at 1970-01-01T00:00:00Z/],
    ['deadline-passed', facts({}, [UNVERIFIED], { nowMs: 9 }), /does not verify 10.0.0.7/],
    ['clock-behind', facts(TO_SELF, PROMISERS, { nowMs: -1 }), /clock/]
  ]
  for (const [reason, given, pattern] of cases) {
    t.same(decideElection(given), { kind: 'wait', reason })
    t.match(explain(reason, given), pattern)
  }
})

t.test('a founder is called silent only once that has lasted, and keeps its name', async t => {
  const own = { promise: '1' }
  const given = facts(own, [SILENT, host('3', own)])
  const history = remember(own, [host('1')], [SILENT], [SILENT])
  t.match(explain('founder', given, { history, hasLasted: false }), /^waiting for host-1 \S+ to create [^.]+. See/)
  t.match(explain('founder', given, { history }), /silent.*That is host-1.*No response from 10.0.0.8/)
  t.match(buildReport('founder', { summary: '' }, given, history).hosts,
    [{ node: '(this host)', promise: 'host-1' }, { node: 'host-3', address: '10.0.0.3:9443', promise: 'host-1' }])
})

t.test('a clock is named if it is far off, or disagrees on the deadline', async t => {
  const window = { opensAtMs: 0, closesAtMs: 3_600_000 }
  const seeing = (clockOffsetMs: number, nowMs: number): ElectionFacts =>
    facts({}, [{ ...host('1'), clockOffsetMs }], { window, nowMs })
  t.match(explain('too-few-hosts', seeing(600_400, 5)), /clock of host-1 \S+ is 10m ahead.*Synchronize/)
  t.notMatch(explain('too-few-hosts', seeing(120_000, 5)), /clock/)
  t.match(explain('deadline-passed', seeing(-120_000, 3_600_000)), /is 2m behind.*Synchronize/)
  t.notMatch(explain('deadline-passed', seeing(-900, 3_600_000)), /Synchronize/)
})

t.test('--peers is suggested if the token\'s URL behaves like a load balancer', async t => {
  const other = { ...host('1'), url: SELF.url }
  const cases: Array<[string, Sighting[][], boolean]> = [
    ['it has no ready backend', [[SILENT]], true],
    ['it leads to each host in turn', [[SELF], [other], [SELF]], true],
    ['it lists this host', [[SELF, SILENT]], false],
    ['it does not resolve', [[{ ...SILENT, url: 'https://etcd.example:9443' }]], false]
  ]
  for (const [name, polls, isSuggested] of cases) {
    const history = remember({}, ...polls)
    const given = facts({}, [...history.sightings])
    t.equal(explain('too-few-hosts', given, { history, reliesOnToken: true }).includes('--peers'), isSuggested, name)
    t.notMatch(explain('too-few-hosts', given, { history }), '--peers')
  }
})

t.test('an address with another CA stays unverified until it responds, or leaves the name', async t => {
  const { url } = UNVERIFIED
  const after = (...polls: Sighting[][]): unknown => remember({}, ...polls).sightings
  t.strictSame(after([UNVERIFIED], [{ ...SILENT, url }, SILENT]), [UNVERIFIED, SILENT])
  t.strictSame(after([UNVERIFIED], [{ ...SERVER, url }]), [{ ...SERVER, url }])
  t.strictSame(after([UNVERIFIED], []), [])
  t.strictSame(after([OTHER_GROUP], [{ ...SILENT, url }]), [{ ...SILENT, url }], 'unlike the server of another name')
})

t.test('--init yields to any host that goes on instead', async t => {
  const one = { expect: 1 }
  const cases: Array<[string, ElectionFacts, string]> = [
    ['a lower host', facts({}, [host('1', one)], one), 'yield'],
    ['a founder, at once', facts({}, [host('3', { ...one, role: 'founder' })], { ...one, dialers: undefined }),
      'yield'],
    ['a group', facts({}, [host('3')], one), 'yield'],
    ['a higher host has yet to decide', facts(TO_SELF, [host('3', one)], one), 'wait'],
    ['a host that waits for a third', facts(TO_SELF, [host('3', { ...one, promise: '0' })], one), 'yield'],
    ['a dialer', facts({}, [], { ...one, ...DIALED }), 'join'],
    ['another CA', facts({ ...TO_SELF, role: 'founder' }, [UNVERIFIED], one), 'found']
  ]
  for (const [name, given, kind] of cases) t.equal(decideInit(given).kind, kind, name)
})

t.test('a ballot belongs to one election and one machine', async t => {
  const stored: StoredBallot = { electionId: 'e', machineId: 'm', diskId: '1', role: 'founder', promise: '1' }
  const fresh: StoredBallot = { electionId: 'e', machineId: 'm', diskId: '2', role: 'candidate' }
  const copy = { ...fresh, machineId: 'copy' }
  t.same(resumeBallot(undefined, fresh), fresh)
  t.same(resumeBallot(stored, fresh), stored)
  t.same(resumeBallot({ ...stored, electionId: 'earlier' }, fresh), fresh)
  t.same(resumeBallot(stored, copy), { ...copy, promise: '1' })
  t.has(resumeBallot({ ...stored, role: 'joiner' }, copy), { role: 'joiner' })
  const renamed = { ...stored, hardwareId: 'h' }
  t.same(resumeBallot(renamed, { ...copy, hardwareId: 'h' }), renamed)
  t.has(resumeBallot(renamed, { ...copy, hardwareId: 'other' }), { diskId: '2', role: 'candidate' })
})
