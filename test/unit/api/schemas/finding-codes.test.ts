/** Scripts branch on the code of a finding. The tests beside this one check severities and messages. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { ClusterView, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { FINDING_CODES } from '../../../../src/api/schemas/finding-codes.ts'
import type { FindingCode } from '../../../../src/api/schemas/finding-codes.ts'
import { diagnoseMissingServer } from '../../../../src/api/status/cluster-findings.ts'
import { createFinding } from '../../../../src/api/status/findings.ts'
import type { Finding } from '../../../../src/api/status/findings.ts'
import {
  diagnoseCluster, diagnoseFlags, diagnoseMembers, diagnosePeerHosts, diagnoseProxy
} from '../../../../src/cli/doctor/cluster.ts'
import { checkIssuer } from '../../../../src/cli/doctor/cluster-survey.ts'
import { omitCaConsequences } from '../../../../src/cli/doctor/consequences.ts'
import { diagnoseDivergence } from '../../../../src/cli/doctor/consistency.ts'
import type { DoctorContext } from '../../../../src/cli/doctor/context.ts'
import { diagnoseOverrides } from '../../../../src/cli/doctor/drift.ts'
import { REPO_ROOT } from '../../../support/executable.ts'
import { dead, learner, lockHeldFor, policy, records, unstarted, view, voter } from '../../../support/views.ts'

const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
const healthy = view([m1, m2, m3])

function diagnose (overrides: Partial<ClusterView>): Finding[] {
  return diagnoseCluster({ ...healthy, ...overrides }, { ...policy, maxMembers: 11 })
}

function diagnoseThird (overrides: Partial<ObservedMember>): Finding[] {
  return diagnose({ members: [m1, m2, { ...m3, ...overrides }] })
}

function diagnoseEviction (minutesAgo: number): Finding[] {
  const time = new Date(Date.now() - minutesAgo * 60_000).toISOString()
  return diagnose({ records: records({ m4: { evictingAt: time, evictedAt: time } }) })
}

function diagnoseLearner (member: ObservedMember): Finding[] {
  const addedAt = new Date(0).toISOString()
  return diagnose({ members: [m1, m2, m3, member], lock: lockHeldFor('m4'), records: records({ m4: { addedAt } }) })
}

t.test('each condition has its own code, and no other', async t => {
  const replicas = ['a', 'b'].map(id => ({ id, address: '', version: '', caFingerprint: id }))
  const slowdowns = [{ cause: 'slow-applies', memberId: m1.id, value: 9, windowMs: 1_000 }] as const
  const missingCa = { node: { etcdCaFile: '/missing/ca.crt', caKeyFile: '/missing/ca.key' } } as DoctorContext
  const cases: Partial<Record<FindingCode, readonly Finding[]>> = {
    AdmissionBlocked: diagnoseCluster(healthy, { ...policy, maxMembers: 3 }),
    AdmissionPaused: diagnose({ pause: { user: 'me', reason: 'an upgrade', since: '' } }),
    CaMismatch: diagnose({ replicas }),
    CertificateExpiring: diagnoseThird({ certificate: { notBeforeMs: 0, notAfterMs: 1 } }),
    DataDiverged: [diagnoseDivergence([[m1], [m2, m3]], true)],
    DuplicateMemberName: diagnoseThird({ name: 'm1' }),
    EtcdVersionDefect: diagnoseThird({ version: '3.6.10' }),
    EtcdVersionUnsupported: diagnoseThird({ version: '3.3.27', supportsLearners: false }),
    EvenVoterCount: diagnose({ members: [m1, m2] }),
    ForeignMember: diagnoseThird({ ...dead(m3), peer: 'foreign' }),
    IssuerUnusable: await checkIssuer(missingCa, healthy),
    JoinerEvicted: diagnoseEviction(59),
    LearnerSlow: diagnoseLearner(unstarted('m4', { alive: true, peer: 'member', unreachableForMs: 0 })),
    LearnerStuck: diagnoseLearner(dead(learner('m4'))),
    MixedEtcdVersions: diagnose({ members: [m1, { ...m2, version: '3.5.33' }, { ...m3, version: '3.6.17' }] }),
    NoServer: diagnoseMissingServer(healthy),
    PeerHostUnresolvable: diagnosePeerHosts([{ name: 'm1' }, { name: 'm2', unresolvedHost: 'm2.example' }]),
    ProxyConfigured: diagnoseProxy('etcd', new Map([['HTTPS_PROXY', 'http://proxy:3128']])),
    RequestsSlow: diagnoseCluster(healthy, policy, { slowdowns }),
    RoleMismatch: diagnoseMembers([{ name: 'm1', hasRoleMismatch: true }]),
    SettingOverridden: diagnoseOverrides({ 'max-members': '5' }, { 'max-members': '7' }),
    SingleVoter: diagnose({ members: [m1] }),
    TooManyVoters: diagnose({ members: Array.from({ length: 9 }, (_, index) => voter(`m${index + 1}`)) }),
    UnsafeEtcdFlag: diagnoseFlags('etcd', new Map([['strict-reconfig-check', 'false']])),
    UnsafePeerURL: diagnoseThird({ peerUrls: ['https://m3.example:2380?,'] })
  }
  for (const [expected, findings] of Object.entries(cases)) t.same(findings.map(({ code }) => code), [expected])
})

t.test('a missing server is reported only if a server could have registered', async t => {
  t.same(diagnoseMissingServer({ ...healthy, stale: true }), [])
  t.same(diagnoseMissingServer({ ...healthy, alarms: ['NOSPACE'] }), [])
})

t.test('an eviction is no longer reported after an hour', async t => {
  t.same(diagnoseEviction(61), [])
})

t.test('an expired CA hides its consequences', async t => {
  const consequences = [createFinding('CertificateExpiring', '', ''), createFinding('IssuerUnusable', '', '')]
  const cause = createFinding('CaExpiring', '', '')
  t.same(omitCaConsequences([cause, ...consequences]), [cause])
  t.same(omitCaConsequences(consequences), consequences)
})

t.test('every finding code is in the reference, and in a test', async t => {
  const read = (path: string): string => readFileSync(join(REPO_ROOT, path), 'utf8')
  const tests = ['test/unit', 'test/integration', 'test/long']
    .flatMap(dir => readdirSync(join(REPO_ROOT, dir), { recursive: true }).map(name => join(dir, String(name))))
    .filter(path => path.endsWith('.ts'))
  for (const text of [read('docs/reference.md'), tests.map(read).join('')]) {
    t.same(FINDING_CODES.filter(code => !text.includes(code)), [])
  }
})
