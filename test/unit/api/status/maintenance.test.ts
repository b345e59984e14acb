import { Registry } from 'prom-client'
import t from 'tap'
import type { ClusterView } from '../../../../src/admission/rules/types.ts'
import { renderSections } from '../../../../src/api/page/sections.ts'
import { collectFindings } from '../../../../src/api/status/cluster-findings.ts'
import { registerClusterMetrics } from '../../../../src/api/status/metrics.ts'
import { formatFailureTolerance, reportMembers } from '../../../../src/api/status/report.ts'
import { dead, inMaintenance, policy, restarting, view, voter } from '../../../support/views.ts'

const SINCE = '2027-01-01T12:00:00.000Z'
const [m1, m2, m3] = [voter('m1'), voter('m2'), voter('m3')] as const
const turn = inMaintenance(m3, SINCE)

function listCodes (cluster: ClusterView, afterMinutes: number): string[] {
  return collectFindings(cluster, policy, Date.parse(SINCE) + afterMinutes * 60_000).map(({ code }) => code)
}

async function scrape (cluster: ClusterView): Promise<string> {
  const registry = new Registry()
  registerClusterMetrics(registry, { latest: () => cluster, outage: () => undefined })
  return registry.metrics()
}

t.test('a member that is down in maintenance is only a warning, which changes after an hour', async t => {
  t.same(listCodes(view([m1, m2, dead(m3)], turn), 59), ['MemberInMaintenance'])
  t.same(listCodes(view([m1, m2, dead(m3)], turn), 60), ['MaintenanceOverdue'])
  t.same(listCodes(view([m1, dead(m2), m3], turn), 1), ['MemberDown', 'MemberInMaintenance'])
})

t.test('the reports show its true health, and a lower tolerance', async t => {
  const status = reportMembers(view([m1, m2, m3], turn))
  t.has(status, { failureTolerance: 0, quorumState: 'confirmed' })
  t.has(status.members[2], { health: 'healthy', maintenance: { user: 'ops@m1', reason: 'new disk', since: SINCE } })
  t.match(formatFailureTolerance(reportMembers(view([m3], turn))), /with quorum, .* out of maintenance/)
})

t.test('the page and the metrics say who is in maintenance, since when and why', async t => {
  const cluster = view([m1, m2, dead(m3)], { maintenance: { ...turn.maintenance!, reason: '<b>"disk"' } })
  t.match(renderSections(cluster, policy).members,
    /in maintenance for <time datetime="2027-01-01T12:00:00[^"]*"><\/time>, by ops@m1: &#60;b/)
  const metrics = await scrape(cluster)
  t.match(metrics, 'lockkeeper_members_in_maintenance{role="voter",health="down"} 1\n')
  t.match(metrics, 'start_timestamp_seconds{member="m3",user="ops@m1",reason="<b>\\"disk\\""} 1798804800\n')
})

t.test('a restart is shown, but is no finding, and starts no alert', async t => {
  const cluster = view([m1, m2, dead(m3)], restarting(m3, SINCE))
  t.same(listCodes(cluster, 90), [])
  t.match(renderSections(cluster, policy).members, 'restarting')
  const metrics = await scrape(cluster)
  t.match(metrics, 'lockkeeper_members_in_maintenance{role="voter",health="down"} 1\n')
  t.notMatch(metrics, 'lockkeeper_maintenance_start_timestamp_seconds{')
})

t.test('a finding and a metric name the servers whose versions differ', async t => {
  const older = { id: 'a', address: 'https://m1:9443', version: '0.1.0', caFingerprint: '' }
  const newer = { id: 'b', address: 'https://m2:9443', host: 'm2', version: '0.2.0', caFingerprint: '' }
  const cluster = view([m1, m2, m3], { replicas: [newer, older] })
  const message = '0.1.0 at https://m1:9443; 0.2.0 at https://m2:9443 (m2).'
  t.match(collectFindings(cluster, policy), [{ code: 'MixedServerVersions', message }])
  t.match(await scrape(cluster), 'lockkeeper_server_info{address="https://m1:9443",host="",version="0.1.0"} 1\n')
  t.same(collectFindings(view([m1, m2, m3], { replicas: [newer] }), policy), [])
})
