/** Single decisions. test/explorer/election.test.ts checks what follows from them. */
import t from 'tap'
import { describeWait } from '../../../../src/bootstrap/election/messages.ts'
import { decideElection, decideInit, keepUnverified, resumeBallot } from '../../../../src/bootstrap/election/rules.ts'
import type {
  Ballot, ElectionFacts, ElectionStep, Sighting, Statement, StoredBallot, WaitReason
} from '../../../../src/bootstrap/election/rules.ts'

const TERMS = { electionId: 'e', expect: 3 }
const SERVER: Sighting = { kind: 'server', url: 'https://10.0.0.9:9443' }
const SILENT: Sighting = { kind: 'silent', url: 'https://10.0.0.8:9443', detail: 'ECONNREFUSED' }
const UNVERIFIED: Sighting = { kind: 'unverified', url: 'https://10.0.0.7:9443', detail: 'CERT_HAS_EXPIRED' }

function host (diskId: string, changes: Partial<Statement> = {}): Sighting {
  const statement = { ...TERMS, diskId, node: `host-${diskId}`, role: 'candidate', ...changes } as const
  return { kind: 'host', url: `https://10.0.0.${diskId}:9443`, statement }
}

/** This host has the disk 2. */
function facts (own: Partial<Ballot>, sightings: Sighting[], changes: Partial<ElectionFacts> = {}): ElectionFacts {
  const ballot = { diskId: '2', role: 'candidate', ...own } as const
  const window = { opensAtMs: 0, closesAtMs: 9 }
  return { ...TERMS, ballot, sightings, formerPeers: 'none', window, nowMs: 5, ...changes }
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
    ['so do former peers', facts({}, [], { formerPeers: 'found' }), write({ role: 'joiner' })]
  ]
  for (const [name, given, step] of cases) t.same(decideElection(given), step, name)
})

t.test('a host that waits says for whom', async t => {
  const withdrawn = { role: 'withdrawn' } as const
  const cases: Array<[WaitReason, ElectionFacts, RegExp]> = [
    ['too-few-hosts', facts({}, [host('1'), SILENT]),
      /found 2: this one, host-1 \(10.0.0.1:9443\).*10.0.0.8:9443 \(ECONN/],
    ['too-few-hosts', facts({ ...TO_SELF, role: 'founder' }, [SILENT]), /found 1/],
    ['promises', facts(TO_SELF, [host('3', TO_SELF), host('4')]), /for host-4 \S+ to promise/],
    ['founder', facts({ promise: '1' }, [host('1')]), /for host-1 \S+ to create/],
    ['founder', facts({ promise: '1' }, [host('3'), host('4')]), /silent.*replace the whole group/],
    ['no-candidate', facts(withdrawn, [host('1', withdrawn), host('3', withdrawn)]), /withdrawn/],
    ['unverified', facts(TO_SELF, [...PROMISERS, UNVERIFIED]), /10.0.0.7:9443 \(CERT_HAS_EXPIRED/],
    ['other-terms', facts({}, [host('1', { expect: 5 }), host('3')]), /because host-1 \S+ has another/],
    ['twin', facts({}, [host('2'), host('3')]), /host-2 \S+ is a copy/],
    ['listening', facts({}, [host('1'), host('3')], { formerPeers: 'unknown' }), /for 3 empty hosts/],
    ['cluster-seen', facts({ role: 'joiner' }, [host('1'), host('3')]), /only joins/],
    ['deadline-passed', facts(TO_SELF, PROMISERS, { nowMs: 9 }), /passed at 1970-01-01T00:00:00Z/],
    ['deadline-passed', facts({}, [UNVERIFIED], { nowMs: 9 }), /does not verify 10.0.0.7/],
    ['clock-behind', facts(TO_SELF, PROMISERS, { nowMs: -1 }), /clock/]
  ]
  for (const [reason, given, pattern] of cases) {
    t.same(decideElection(given), { kind: 'wait', reason })
    t.match(JSON.stringify(describeWait(reason, given)), pattern)
  }
})

t.test('an address that could not be verified stays so until it responds, or leaves the name', async t => {
  const { url } = UNVERIFIED
  t.strictSame(keepUnverified([UNVERIFIED], [{ ...SILENT, url }, SILENT]), [UNVERIFIED, SILENT])
  t.strictSame(keepUnverified([UNVERIFIED], [{ ...SERVER, url }]), [{ ...SERVER, url }])
  t.strictSame(keepUnverified([UNVERIFIED], []), [])
})

t.test('--init yields to any host that goes on instead', async t => {
  const one = { expect: 1 }
  const cases: Array<[string, ElectionFacts, string]> = [
    ['a lower host', facts({}, [host('1', one)], one), 'yield'],
    ['a founder, at once', facts({}, [host('3', { ...one, role: 'founder' })], { ...one, formerPeers: 'unknown' }),
      'yield'],
    ['a group', facts({}, [host('3')], one), 'yield'],
    ['a higher host has yet to decide', facts(TO_SELF, [host('3', one)], one), 'wait'],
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
})
