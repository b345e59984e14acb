import t from 'tap'
import type { RotationView } from '../../../../src/admission/rules/rotation.ts'
import type { RotationProgress } from '../../../../src/admission/rules/types.ts'
import { admissionBlocker } from '../../../../src/admission/rules/verdict.ts'
import { listRetired, listUnrotated } from '../../../../src/api/status/client-certificates/rules.ts'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import {
  decideStart, findAbandonBlocker, findFinishBlocker, findReplacementBlocker
} from '../../../../src/cluster/rotation/rules.ts'
import type { StartDecision, StartingMember } from '../../../../src/cluster/rotation/rules.ts'
import { decideSettlement } from '../../../../src/member/rotation/settlement.ts'
import type { Settlement, SettlementFacts } from '../../../../src/member/rotation/settlement.ts'
import { createCa, crossSignCa } from '../../../../src/pki/certificates.ts'
import { newCa } from '../../../support/foreign-certificates.ts'
import { policy, view, voter } from '../../../support/views.ts'
import { CLUSTER_CA, ETCD_CA } from './helpers.ts'

type Phases = ReadonlyArray<RotationProgress['phase'] | undefined>

const MEMBERS = ['m1', 'm2', 'm3'].map(name => voter(name))

function progress (phases: Phases): RotationView {
  const rotation = MEMBERS.flatMap(({ id: memberId }, index) => {
    const phase = phases[index]
    return phase === undefined ? [] : { memberId, phase, id: 'abcdef', ca: 'new', secretHash: '', mac: '' }
  })
  return { members: MEMBERS, rotation }
}

t.test('a new CA must be one that the old can cross-sign, and that does not let the old in', async t => {
  const { old, next } = ETCD_CA
  const root = await createCa('root')
  // A cross-certificate is an intermediate with a path length of 0.
  const limited = await crossSignCa(old.cert, root)
  const cases: ReadonlyArray<readonly [string, string, RegExp | undefined]> = [
    [old.cert, next.cert, undefined],
    [old.cert, (await createCa('etcd-ca')).cert, undefined],
    [old.cert, old.cert, /has the key of the present CA/],
    [old.cert, next.cert + old.cert, /has the key of the present CA/],
    [old.cert, CLUSTER_CA.old.cert, /has the key of the present CA/],
    [old.cert + limited, next.cert, /path length/],
    [limited, next.cert, /path length/],
    [(await createCa('expired', new Date(0))).cert, next.cert, /expired/]
  ]
  for (const [oldBundle, nextBundle, expected] of cases) {
    const cluster = { old: CLUSTER_CA.old.cert, next: CLUSTER_CA.next.cert }
    const blocker = findReplacementBlocker([{ old: oldBundle, next: nextBundle }, cluster])
    if (expected === undefined) t.equal(blocker, undefined)
    else t.match(blocker?.summary, expected)
  }
  const issuer = await newCa('Root')
  const [first, second] = [await newCa('First', { issuer }), await newCa('Second', { issuer })]
  t.match(findReplacementBlocker([{ old: first.cert, next: second.cert + issuer.cert }])?.summary, /an issuer of/)
  t.equal(findReplacementBlocker([{ old: first.cert + issuer.cert, next: second.cert }]), undefined)
})

t.test('a member finishes only once all have started, and abandons only while none is finishing', async t => {
  const cases: ReadonlyArray<readonly [Phases, canFinish: boolean, canAbandon: boolean]> = [
    [['started', undefined, undefined], false, true],
    [['started', 'started', undefined], false, true],
    [['started', 'started', 'started'], true, true],
    [['started', 'finishing', 'started'], true, false],
    [['started', 'finished', undefined], false, false],
    [['finishing', 'started', 'started'], true, false]
  ]
  for (const [phases, canFinish, canAbandon] of cases) {
    t.equal(findFinishBlocker(progress(phases)) === undefined, canFinish, `finish: ${phases.join()}`)
    t.equal(findAbandonBlocker(phases[0], progress(phases)) === undefined, canAbandon, `abandon: ${phases.join()}`)
  }
  t.ok(findAbandonBlocker('finished', progress([])), 'deleting the records does not allow it')
  t.notOk(findAbandonBlocker(undefined, progress(['finished'])), 'a member in no rotation has nothing to lose')
})

t.test('what a member does by itself', async t => {
  const done = { phase: 'finished', publishedPhase: 'finished' } as const
  const cases: ReadonlyArray<readonly [Partial<SettlementFacts>, Settlement]> = [
    [{}, 'wait'],
    [{ publishedPhase: undefined }, 'publish'],
    [{ publishedPhase: undefined, hasRotatedLeaves: false }, 'wait'],
    [{ publishedPhase: 'finishing' }, 'wait'],
    [{ phase: 'finished', publishedPhase: 'finishing' }, 'publish'],
    [done, 'wait'],
    [{ ...done, haveAllFinished: true }, 'purge'],
    [{ ...done, haveAllFinished: true, hasCaKey: false }, 'wait'],
    [{ ...done, publishedPhase: undefined, isPurged: true }, 'end'],
    [{ isPurged: true }, 'wait']
  ]
  const base: SettlementFacts = {
    phase: 'started', publishedPhase: 'started', hasRotatedLeaves: true, hasCaKey: true, haveAllFinished: false,
    isPurged: false
  }
  for (const [facts, expected] of cases) {
    t.equal(decideSettlement({ ...base, ...facts }), expected, JSON.stringify(facts))
  }
})

t.test('joins wait during a rotation, and a finding shows each member', async t => {
  const rotating = view(MEMBERS, { rotation: progress(['finished', 'started']).rotation })
  t.equal(admissionBlocker(rotating, policy)?.reason, 'CaRotating')
  const message = /Not started: m3.*Started: m2.*Finished: m1/
  t.match(collectFindings(rotating, policy), [{ code: 'CaRotating', message }])
})

t.test('two rotations that were started at once are reported, with the way out', async t => {
  const rotation = progress(['started', 'started']).rotation.map((each, index) => ({ ...each, id: `id${index}` }))
  const findings = collectFindings(view(MEMBERS, { rotation }), policy)
  t.match(findings, [{ message: /m1.*id0.*m2.*id1/, remediation: /abandon/ }])
})

t.test('a client needs a certificate unless it has the new CA alone, or has expired', async t => {
  const base = { host: 'h', directory: '/', issuedAtMs: 0, expiresAtMs: 100, ttlMs: 100, hasCommonName: true }
  const records = [
    { ...base, name: 'unknown' }, { ...base, name: 'old', ca: 'old' }, { ...base, name: 'new', ca: 'new' },
    { ...base, name: 'expired', expiresAtMs: 5 }
  ]
  t.same(listUnrotated(records, 'new', 10).map(({ name }) => name), ['unknown', 'old'])
  t.same(listRetired(records, ['old'], 10).map(({ name }) => name), ['old'], 'afterward')
})

t.test('a rotation begins only if every member can restart and take part', async t => {
  const cases: Record<string, [ReadonlyArray<Partial<StartingMember>>, StartDecision['kind'], RegExp?]> = {
    'one voter': [[{}], 'proceed'],
    'two voters': [[{}, {}], 'ask'],
    'three voters': [[{}, {}, {}], 'proceed'],
    'one is down, or a learner': [[{}, {}, { isReadyVoter: false }], 'refuse', /down.*m3/],
    'one of two is down': [[{}, { isReadyVoter: false }], 'refuse', /down.*m2/],
    'one has its own certificates': [[{}, { readiness: 'unmanaged' }, {}], 'refuse', /does not manage: m2/],
    'one runs an older version': [[{}, {}, { readiness: '' }], 'refuse', /older version.*m3/],
    'one has not reported': [[{}, {}, { readiness: undefined }], 'wait', /not reported.*m3/]
  }
  for (const [name, [changes, kind, summary]] of Object.entries(cases)) {
    const members = changes.map((change, index) => {
      return { ...MEMBERS[index]!, isReadyVoter: true, readiness: 'ready', ...change }
    })
    t.match(decideStart({ members, rivalIds: [], alarms: [] }), { kind, ...summary && { blocker: { summary } } }, name)
    t.equal(decideStart({ members, rivalIds: ['b'], alarms: [] }).kind, 'refuse', 'not during a split brain')
    t.equal(decideStart({ members, rivalIds: [], alarms: ['NOSPACE'] }).kind, 'refuse', 'not during an alarm')
  }
})
