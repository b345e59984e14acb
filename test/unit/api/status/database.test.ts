import { Registry } from 'prom-client'
import t from 'tap'
import type { MemberStatus, ObservedMember } from '../../../../src/admission/rules/types.ts'
import { renderSections } from '../../../../src/api/page/sections.ts'
import { diagnoseDatabases } from '../../../../src/api/status/database.ts'
import { registerClusterMetrics } from '../../../../src/api/status/metrics.ts'
import { adviseOnFullDatabase } from '../../../../src/admission/rules/database.ts'
import { reportAdmission, reportMembers } from '../../../../src/api/status/report.ts'
import { dead, inMaintenance, policy, view, voter } from '../../../support/views.ts'

const MB = 1e6
const DEFRAG = /^To make room, run `lockkeeper defrag`\./
const COMPACT = /^To make room, delete any keys.*`lockkeeper defrag --compact`/

function withDatabase (name: string, sizeMb: number, inUseMb: number | undefined, quotaMb?: number): ObservedMember {
  const status: MemberStatus = {
    dbSizeBytes: sizeMb * MB,
    dbSizeInUseBytes: inUseMb && inUseMb * MB,
    quotaBytes: quotaMb && quotaMb * MB,
    leader: undefined,
    raftIndex: 1n,
    raftAppliedIndex: 1n,
    errors: []
  }
  return voter(name, { status })
}

t.test('a database is reported from 80% of its quota, with the remedy that would work', async t => {
  const cases: Record<string, readonly [ObservedMember, message?: RegExp, remediation?: RegExp]> = {
    'just below': [withDatabase('m1', 79.9, 79.9, 100)],
    'no quota': [withDatabase('m1', 900, 900, Infinity)],
    'an unknown quota': [withDatabase('m1', 900, 900)],
    'no status': [voter('m1')],
    'free pages': [withDatabase('m1', 80, 20, 100), /80 MB.* 80% .*100 MB.*history take 20 MB/, DEFRAG],
    'data or history': [withDatabase('m1', 95, 80, 100), /history take 80 MB/, COMPACT],
    'an unknown size in use': [withDatabase('m1', 90, undefined, 100), /quota of 100 MB\.$/, DEFRAG]
  }
  for (const [name, [member, message, remediation]] of Object.entries(cases)) {
    const findings = diagnoseDatabases(view([member]))
    if (message === undefined) t.same(findings, [], name)
    else t.match(findings, [{ code: 'QuotaAlmostFull', message, remediation }], name)
  }
})

t.test('the alarm, each database and the refusal of a joiner name the same step', async t => {
  const [sparse, dense] = [withDatabase('m1', 100, 20, 100), withDatabase('m2', 100, 85, 100)]
  const cases: Record<string, readonly [ObservedMember[], RegExp]> = {
    'free pages': [[sparse], DEFRAG],
    'one member that would stay full': [[sparse, dense], COMPACT],
    'unknown sizes': [[voter('m1')], DEFRAG],
    'a missing voter': [[sparse, dense, dead(voter('m3'))], /first start or remove.*Then delete any keys/]
  }
  for (const [name, [members, step]] of Object.entries(cases)) {
    const { findings, blocker } = reportAdmission(view(members, { alarms: ['NOSPACE'] }), policy)
    const relevant = findings.filter(({ code }) => code === 'AlarmActive' || code === 'QuotaAlmostFull')
    const [remediation = '', ...others] = new Set(relevant.map(finding => finding.remediation))
    t.match(remediation, step, name)
    t.same(others, [], name)
    t.ok(remediation.startsWith(blocker!.detail.replace('etcd has an active NOSPACE alarm. ', '')), name)
  }
})

t.test('says that etcd has never compacted only if a member reports that', async t => {
  const member = withDatabase('m1', 90, 90, 100)
  for (const hasCompacted of [false, true, undefined]) {
    const [finding] = diagnoseDatabases(view([{ ...member, status: { ...member.status!, hasCompacted } }]))
    t.equal(finding?.remediation.includes('never compacted'), hasCompacted === false, String(hasCompacted))
  }
})

t.test('the report, the page and the metrics have what is known of each database', async t => {
  const clusterView = view([withDatabase('m1', 85, 20, 100), withDatabase('m2', 30, 10, Infinity), voter('m3')])
  t.same(reportMembers(clusterView).members.map(member => [member.dbSize, member.dbSizeInUse, member.dbSizeQuota]),
    [[85e6, 20e6, 100e6], [30e6, 10e6, null], [null, null, null]])
  t.match(renderSections(clusterView, policy), { summary: /banner warning.*85% of/s, members: '85 MB of 100 MB' })

  const registry = new Registry()
  registerClusterMetrics(registry, { latest: () => clusterView, outage: () => undefined })
  t.same((await registry.metrics()).match(/^lockkeeper_member_db_.*/gm), [
    'lockkeeper_member_db_size_bytes{member="m1"} 85000000',
    'lockkeeper_member_db_size_bytes{member="m2"} 30000000',
    'lockkeeper_member_db_size_in_use_bytes{member="m1"} 20000000',
    'lockkeeper_member_db_size_in_use_bytes{member="m2"} 10000000',
    'lockkeeper_member_db_quota_bytes{member="m1"} 100000000'
  ])
})

t.test('a full database during a turn is not answered by starting a member that runs', async t => {
  const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')]
  const turn = inMaintenance(m3)
  t.match(adviseOnFullDatabase(view([m1, m2, m3], turn)), /so first run `lockkeeper maintenance end \w+`\. Then run/)
  t.match(adviseOnFullDatabase(view([m1, m2, dead(m3)], turn)), /first start or remove .*, and run `.*maintenance end/)
  const restart = { maintenance: { ...turn.maintenance!, isRestart: true } }
  t.match(adviseOnFullDatabase(view([m1, m2, dead(m3)], restart)), 'so first wait for the restart of m3. Then')
})
