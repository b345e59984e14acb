import t from 'tap'
import { decideElection, decideInit, listHosts } from '../../../src/cluster/bootstrap/election/rules.ts'
import type { Ballot, ElectionFacts, Sighting, Statement } from '../../../src/cluster/bootstrap/election/rules.ts'
import { Random } from '../sim/engine.ts'
import { IS_FULL_EXPLORATION } from '../exploration.ts'
import {
  COMPLETES, exploreElections, KNOWN_CLUSTER, NEEDS_N, NO_RIVAL, OBEYS_BLOCKERS, ONE_CLUSTER, REFRESH_HELPS,
  walkElection, WITHIN_WINDOW
} from './election.ts'
import type { Exploration } from './election.ts'
import type { ElectionRules, Scope } from './election-world.ts'
import { formatHistory } from './explore.ts'

const ALL_FAULTS = ['crash', 'delay', 'wipe', 'clone', 'loseData', 'clock'] as const
const WALKS_PER_GROUP = IS_FULL_EXPLORATION ? 1_000 : 40

const ONE_HOST: Scope = { hosts: 1, expect: 1, faults: ALL_FAULTS }
const TOO_FEW: Scope = { hosts: 2, expect: 3, faults: ['crash', 'delay'] }
const TWO_OF_THREE: Scope = { hosts: 3, expect: 2, faults: ['crash', 'loseData'] }
const STALLS: Scope = { hosts: 3, expect: 2, faults: ['crash', 'delay'] }
const NEW_DISKS: Scope = { hosts: 2, expect: 2, faults: ['crash', 'wipe', 'clone'] }
const BEYOND_GUARANTEE: Scope = { hosts: 2, expect: 1, faults: ['crash'] }
const ONE_WAY: Scope = { hosts: 2, expect: 1, faults: ['delay'], firstSeesAll: true }

const adding = (sighting: (facts: ElectionFacts) => Sighting): Scope =>
  ({ ...ONE_HOST, blocker: facts => ({ ...facts, sightings: [sighting(facts)] }) })
/** A host that promises the one that sees it, so that only `changes` are in the way. */
function addingHost (changes: (own: Ballot) => Partial<Statement>): Scope {
  return adding(({ electionId, expect, ballot }) => {
    const statement: Statement =
      { electionId, expect, node: '', diskId: 'z', role: 'candidate', promise: ballot.diskId }
    return { kind: 'host', url: '', statement: { ...statement, ...changes(ballot) } }
  })
}
const BLOCKERS = {
  'an address that cannot be verified': adding(() => ({ kind: 'unverified', url: '', cause: 'ca', detail: '' })),
  'a host with another N': addingHost(() => ({ expect: 2 })),
  'a host with another deadline': addingHost(() => ({ electionId: 'other' })),
  'a host with the same disk ID': addingHost(({ diskId }) => ({ diskId })),
  'a host that has promised a lost founder': addingHost(() => ({ promise: 'lost' })),
  'a dialer': { ...ONE_HOST, blocker: facts => ({ ...facts, dialers: ['10.0.0.9'] }) },
  'a dialer that may yet appear': { ...ONE_HOST, blocker: facts => ({ ...facts, dialers: undefined }) }
} satisfies Record<string, Scope>

const SCOPES: Record<string, Scope> = {
  'one host': ONE_HOST,
  'too few hosts': TOO_FEW,
  'two hosts, and a wrong clock': { hosts: 2, expect: 2, faults: ['crash', 'delay', 'clock'] },
  'two hosts, and a wiped or cloned disk': NEW_DISKS,
  'any two of three hosts': TWO_OF_THREE,
  'three hosts': { hosts: 3, expect: 3, faults: ['crash', 'delay', 'loseData'] },
  'more hosts than the guarantee covers': BEYOND_GUARANTEE,
  'one host sees the other': ONE_WAY,
  'one --init sees the other': { ...ONE_WAY, rules: { decide: decideInit } },
  ...BLOCKERS
}
const LARGE_SCOPES: Record<string, Scope> = {
  'any two of three hosts, which stall': STALLS,
  'three hosts, and a wiped or cloned disk': { hosts: 3, expect: 3, faults: ['crash', 'wipe', 'clone'], maxDisks: 4 },
  'any three of five hosts': { hosts: 5, expect: 3, faults: [] }
}

const format = (broken: Exploration['broken']): string[] =>
  [...broken].map(([guarantee, history]) => `${guarantee}\n${formatHistory(history)}`)

for (const [name, scope] of Object.entries(IS_FULL_EXPLORATION ? { ...SCOPES, ...LARGE_SCOPES } : SCOPES)) {
  t.test(`every history of an election keeps the guarantees: ${name}`, async t => {
    const { stateCount, broken } = exploreElections(scope)
    t.comment(`${stateCount} states`)
    t.same(format(broken), [])
  })
}

for (let hosts = 1; hosts <= 7; hosts++) {
  t.test(`random histories of an election keep the guarantees: ${hosts} hosts`, async t => {
    const failures: string[] = []
    for (let expect = Math.floor(hosts / 2) + 1; expect <= hosts + 1; expect++) {
      for (let seed = 0; seed < WALKS_PER_GROUP; seed++) {
        // In most histories the clock stays right, because a wrong one ends the election.
        const faults = ALL_FAULTS.filter(fault => fault !== 'clock' || seed % 4 === 0)
        const broken = walkElection({ hosts, expect, faults }, new Random(seed))
        failures.push(...format(broken).map(text => `N = ${expect}, seed ${seed}: ${text}`))
      }
    }
    t.same(failures.slice(0, 1), [])
  })
}

/** Returns rules that decide on distorted facts. */
const seeing = (distort: (facts: ElectionFacts) => Partial<ElectionFacts>): Partial<ElectionRules> =>
  ({ decide: facts => decideElection({ ...facts, ...distort(facts) }) })
const seeingHosts = (distort: (other: Statement, url: string) => Partial<Statement>): Partial<ElectionRules> =>
  seeing(({ sightings }) => ({
    sightings: sightings.map(other => {
      if (other.kind !== 'host') return other
      return { ...other, statement: { ...other.statement, ...distort(other.statement, other.url) } }
    })
  }))
const withoutPromise = (other: Sighting): Sighting =>
  other.kind === 'host' ? { ...other, statement: { ...other.statement, promise: undefined } } : other
const notStoring = (role: Ballot['role']): Partial<ElectionRules> =>
  ({ store: (ballot, previous) => ballot.role === role ? { ...ballot, role: previous.role } : ballot })

const BUGS: ReadonlyArray<readonly [name: string, breaks: string, Scope, Partial<ElectionRules>]> = [
  ['one promise too few is enough', ONE_CLUSTER, TWO_OF_THREE, {
    decide (facts) {
      const step = decideElection(facts)
      const isShort = step.kind === 'wait' && step.reason === 'too-few-hosts'
      return isShort && facts.ballot.promise === facts.ballot.diskId ? { kind: 'found' } : step
    }
  }],
  ['addresses count instead of disks', NEEDS_N, TOO_FEW, seeingHosts(({ diskId }, url) => {
    return url === 'ipv6' ? { diskId: `${diskId}-again` } : {}
  })],
  ['a promise ends when its founder is silent', ONE_CLUSTER, TWO_OF_THREE, {
    decide (facts) {
      const step = decideElection(facts)
      const isSilent = step.kind === 'wait' && step.reason === 'founder' && facts.sightings.length === 0
      return isSilent ? { kind: 'write', ballot: { ...facts.ballot, promise: undefined } } : step
    }
  }],
  ['a promise is not stored', ONE_CLUSTER, TWO_OF_THREE, { store: ballot => ({ ...ballot, promise: undefined }) }],
  ['a withdrawal is not stored', ONE_CLUSTER, STALLS, notStoring('withdrawn')],
  ['no candidate withdraws', COMPLETES, TWO_OF_THREE, {
    decide (facts) {
      const step = decideElection(facts)
      return step.kind === 'write' && step.ballot.role === 'withdrawn' ? { kind: 'wait', reason: 'promises' } : step
    }
  }],
  ['a withdrawal frees no promise', COMPLETES, TWO_OF_THREE, seeingHosts(({ role }) => {
    return role === 'withdrawn' ? { role: 'candidate' } : {}
  })],
  ['a lower candidate outranks the founder', COMPLETES, TWO_OF_THREE, seeingHosts(({ role }) => {
    return role === 'founder' ? { role: 'candidate' } : {}
  })],
  ['a new host ignores a wait for a silent host', REFRESH_HELPS, NEW_DISKS, seeing(({ sightings, ballot }) => {
    return ballot.promise === undefined ? { sightings: sightings.map(withoutPromise) } : {}
  })],
  ['a host ignores servers', COMPLETES, TWO_OF_THREE, seeing(({ sightings }) => ({ sightings: listHosts(sightings) }))],
  ['a host forgets that it has seen a server', KNOWN_CLUSTER, BEYOND_GUARANTEE, notStoring('joiner')],
  ['a founder stays one after it has served', ONE_CLUSTER, TWO_OF_THREE, { close: ballot => ballot }],
  ['a clone keeps the disk ID', ONE_CLUSTER, NEW_DISKS, { resume: (stored, fresh) => stored ?? fresh }],
  ['a founder ignores hosts that have not promised it', NO_RIVAL, ONE_WAY, seeing(({ sightings, ballot }) => ({
    sightings: sightings.filter(other => other.kind !== 'host' || other.statement.promise === ballot.diskId)
  }))],
  ['there is no deadline', WITHIN_WINDOW, ONE_HOST,
    seeing(({ window }) => ({ window: { ...window, closesAtMs: Infinity } }))],
  ['a clock may be behind', WITHIN_WINDOW, ONE_HOST, seeing(({ window }) => ({ window: { ...window, opensAtMs: 0 } }))],
  ...Object.entries(BLOCKERS).map(([name, scope]) => {
    const blind = seeing(() => ({ sightings: [], dialers: [] }))
    return [`a host ignores ${name}`, OBEYS_BLOCKERS, scope, blind] as const
  })
]

t.test('breaking any rule of the election breaks a guarantee', async t => {
  for (const [name, guarantee, scope, rules] of BUGS) {
    t.ok(exploreElections({ ...scope, rules }, guarantee).broken.has(guarantee), name)
  }
})
