/** Tests the alerting rules and the Grafana dashboard in deploy/ against a real Prometheus. */
import { execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { findFreePort } from '../../src/member/etcd/free-port.ts'
import { capture } from '../support/capture.ts'
import { createBearerToken, lockkeeper, startServer, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

if (spawnSync('promtool', ['--version']).error !== undefined) {
  throw new Error('promtool not found. Install it with `apt-get install prometheus`')
}

const DEPLOY_DIR = join(import.meta.dirname, '..', '..', 'deploy')
const ALERTS_FILE = join(DEPLOY_DIR, 'helm', 'lockkeeper', 'files', 'alerts.yml')

/** Series values use promtool's notation, in which `a+bxn` expands to a, a+b, …, a+nb. */
type AlertCase = readonly [
  alert: string, expectedState: 'firing' | 'inactive', atMinute: number, series: Readonly<Record<string, string>>
]

/** Returns one server's series for a client certificate with a lifetime of one year. */
function clientSeries (remainingDays: number, instance = 'a'): Record<string, string> {
  const labels = `{client="app",issued_on="m1",directory="/etc/app",instance="${instance}"}`
  return {
    [`lockkeeper_client_certificate_expiry_timestamp_seconds${labels}`]: `${remainingDays * 86_400}x10`,
    [`lockkeeper_client_certificate_lifetime_seconds${labels}`]: '31536000x10'
  }
}

/** Returns the series of a member's database, given in percent of its quota. */
function databaseSeries (size: number, inUse: number): Record<string, string> {
  return {
    'lockkeeper_member_db_size_bytes{member="m1"}': `${size}x10`,
    'lockkeeper_member_db_size_in_use_bytes{member="m1"}': `${inUse}x10`,
    'lockkeeper_member_db_quota_bytes{member="m1"}': '100x10'
  }
}

/** Returns the series of three voters, of which some are down, and one of those is in maintenance. */
function maintenanceSeries (downCount: number): Record<string, string> {
  return {
    'lockkeeper_failure_tolerance': `${1 - downCount}x10`,
    'lockkeeper_members{role="voter",health="healthy"}': `${3 - downCount}x10`,
    'lockkeeper_members{role="voter",health="down"}': `${downCount}x10`,
    'lockkeeper_members_in_maintenance{role="voter",health="down"}': '1x10'
  }
}

const cases: readonly AlertCase[] = [
  ['LockkeeperDatabaseAlmostFull', 'firing', 3, databaseSeries(80, 20)],
  ['LockkeeperDatabaseAlmostFull', 'firing', 3, databaseSeries(95, 95)],
  ['LockkeeperDatabaseAlmostFull', 'inactive', 3, databaseSeries(79, 79)],
  ['LockkeeperDatabaseAlmostFull', 'inactive', 3, { 'lockkeeper_member_db_size_bytes{member="no-quota"}': '1e12x10' }],
  ['LockkeeperNoQuorum', 'firing', 3, { lockkeeper_ready: '0x10', lockkeeper_no_quorum: '1x10' }],
  ['LockkeeperNoQuorum', 'inactive', 3, { lockkeeper_ready: '0x10', lockkeeper_no_quorum: '0x10' }],
  ['LockkeeperNoQuorum', 'inactive', 3, {
    'lockkeeper_ready{instance="a"}': '0x10',
    'lockkeeper_no_quorum{instance="a"}': '1x10',
    'lockkeeper_ready{instance="b"}': '1x10'
  }],
  ['LockkeeperQuorumUnknown', 'firing', 3, { lockkeeper_ready: '0x10', lockkeeper_no_quorum: '0x10' }],
  ['LockkeeperQuorumUnknown', 'firing', 3, { lockkeeper_ready: '0x10' }],
  ['LockkeeperQuorumUnknown', 'inactive', 3, { lockkeeper_ready: '0x10', lockkeeper_no_quorum: '1x10' }],
  ['LockkeeperQuorumUnknown', 'firing', 3, { 'up{job="lockkeeper",instance="a"}': '0x10' }],
  ['LockkeeperMemberStalled', 'firing', 9, { 'lockkeeper_members{role="voter",health="stalled"}': '1x10' }],
  ['LockkeeperMemberSlow', 'firing', 9, { 'lockkeeper_members{role="voter",health="slow"}': '1 0 1 0 1 0 1 0 1 0 1' }],
  ['LockkeeperMemberDown', 'inactive', 8, { 'lockkeeper_members{role="voter",health="slow"}': '1x10' }],
  ['LockkeeperMemberDown', 'firing', 8, { 'lockkeeper_members{role="voter",health="down"}': '1x10' }],
  ['LockkeeperServerDown', 'firing', 8, { 'up{job="lockkeeper"}': '0x10' }],
  ['LockkeeperNoFailureTolerance', 'firing', 8, {
    'lockkeeper_failure_tolerance': '0x10',
    'lockkeeper_members{role="voter",health="healthy"}': '2x10',
    'lockkeeper_members{role="voter",health="unreachable"}': '1x10'
  }],
  ['LockkeeperNoFailureTolerance', 'inactive', 8, {
    'lockkeeper_failure_tolerance': '0x10',
    'lockkeeper_members{role="voter",health="healthy"}': '1x10'
  }],
  ['LockkeeperMemberDown', 'firing', 8, { 'lockkeeper_members{role="voter",health="unreachable"}': '1x10' }],
  ['LockkeeperMemberDown', 'inactive', 8, maintenanceSeries(1)],
  ['LockkeeperMemberDown', 'firing', 8, maintenanceSeries(2)],
  ['LockkeeperMemberDown', 'firing', 8, {
    'lockkeeper_members{role="voter",health="down"}': '1x10',
    'lockkeeper_members_in_maintenance{role="voter",health="healthy"}': '1x10'
  }],
  ['LockkeeperNoFailureTolerance', 'inactive', 8, maintenanceSeries(1)],
  ['LockkeeperNoFailureTolerance', 'firing', 8, maintenanceSeries(2)],
  ['LockkeeperTwoVoters', 'inactive', 59, { 'lockkeeper_members{role="voter",health="healthy"}': '2x70' }],
  ['LockkeeperTwoVoters', 'firing', 61, {
    'lockkeeper_members{role="voter",health="healthy",instance="a"}': '2x70',
    'lockkeeper_members{role="voter",health="healthy",instance="b"}': '1x70',
    'lockkeeper_members{role="voter",health="slow",instance="b"}': '1x70',
    'lockkeeper_members{role="learner",health="down",instance="b"}': '1x70'
  }],
  ['LockkeeperTwoVoters', 'inactive', 61, { 'lockkeeper_members{role="voter",health="healthy"}': '1x70' }],
  ['LockkeeperTwoVoters', 'inactive', 61, {
    'lockkeeper_members{role="voter",health="healthy"}': '2x70',
    'lockkeeper_members{role="voter",health="down"}': '1x70'
  }],
  ['LockkeeperMaintenanceOverdue', 'inactive', 59, { lockkeeper_maintenance_start_timestamp_seconds: '0x70' }],
  ['LockkeeperMaintenanceOverdue', 'firing', 62, { lockkeeper_maintenance_start_timestamp_seconds: '0x70' }],
  ['LockkeeperJoinStuck', 'firing', 20, { lockkeeper_join_lock_acquired_timestamp_seconds: '1x30' }],
  ['LockkeeperJoinStuck', 'inactive', 20, { lockkeeper_join_lock_acquired_timestamp_seconds: '0x30' }],
  ['LockkeeperFrequentEvictions', 'firing', 59, { 'lockkeeper_join_steps_total{step="evicted"}': '0+1x60' }],
  ['LockkeeperEtcdAlarm', 'firing', 1, { 'lockkeeper_etcd_alarm{alarm="NOSPACE"}': '1x10' }],
  ['LockkeeperControllerUnprotected', 'firing', 12, { 'lockkeeper_k0s_controllers{state="unprotected"}': '2x15' }],
  ['LockkeeperControllerUnprotected', 'inactive', 12, {
    'lockkeeper_k0s_controllers{state="unprotected"}': '0x15',
    'lockkeeper_k0s_controllers{state="unverified"}': '1x15'
  }],
  ['LockkeeperControllerUnverified', 'firing', 32, { 'lockkeeper_k0s_controllers{state="unverified"}': '1x35' }],
  ['LockkeeperAdmissionBypassed', 'firing', 8, {
    'lockkeeper_members_added_externally_total': '0x4 1x5',
    'lockkeeper_k0s_controllers{state="protected"}': '1x10'
  }],
  ['LockkeeperAdmissionBypassed', 'inactive', 8, { lockkeeper_members_added_externally_total: '0x4 1x5' }],
  ['LockkeeperBackupOverdue', 'firing', 65, { lockkeeper_backup_due_timestamp_seconds: '60x70' }],
  ['LockkeeperBackupOverdue', 'inactive', 65, { lockkeeper_backup_due_timestamp_seconds: '1800x70' }],
  ['LockkeeperPaused', 'firing', 250, { lockkeeper_paused: '1x300' }],
  ['LockkeeperClustersShareUrl', 'firing', 3, { lockkeeper_external_url_other_clusters: '0 1 0 0 0' }],
  ['LockkeeperClustersShareUrl', 'firing', 3, {
    'lockkeeper_cluster_info{cluster_id="a",external_url="https://etcd"}': '1x10',
    'lockkeeper_cluster_info{cluster_id="b",external_url="https://etcd"}': '1x10'
  }],
  ['LockkeeperClustersShareUrl', 'inactive', 3, {
    'lockkeeper_external_url_other_clusters': '0x10',
    'lockkeeper_cluster_info{cluster_id="a",external_url="https://etcd",instance="m1"}': '1x10',
    'lockkeeper_cluster_info{cluster_id="a",external_url="https://etcd",instance="m2"}': '1x10',
    'lockkeeper_cluster_info{cluster_id="b",external_url="https://staging"}': '1x10',
    'lockkeeper_cluster_info{cluster_id="c"}': '1x10',
    'lockkeeper_cluster_info{cluster_id="d"}': '1x10'
  }],
  ['LockkeeperSplitBrain', 'firing', 1, { lockkeeper_split_brain: '1x10' }],
  ['LockkeeperSplitBrain', 'inactive', 1, { lockkeeper_split_brain: '0x10' }],
  ['LockkeeperMemberCertificateExpiringSoon', 'firing', 3, {
    'lockkeeper_member_certificate_expiry_timestamp_seconds{member="m2"}': '2000000x10',
    'lockkeeper_member_certificate_lifetime_seconds{member="m2"}': '31536000x10'
  }],
  ['LockkeeperMemberCertificateExpiringSoon', 'inactive', 3, {
    'lockkeeper_member_certificate_expiry_timestamp_seconds{member="short-lived"}': '43200x10',
    'lockkeeper_member_certificate_lifetime_seconds{member="short-lived"}': '86400x10'
  }],
  ['LockkeeperClientCertificateExpiringSoon', 'inactive', 1, clientSeries(37)],
  ['LockkeeperClientCertificateExpiringSoon', 'firing', 1, { ...clientSeries(36), ...clientSeries(36, 'b') }],
  ['LockkeeperClientCertificateExpiringSoon', 'firing', 1, clientSeries(0)],
  // A server that is cut off has not seen the renewal.
  ['LockkeeperClientCertificateExpiringSoon', 'inactive', 1, { ...clientSeries(365), ...clientSeries(1, 'b') }],
  ['LockkeeperCaExpiringSoon', 'firing', 1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="etcd-ca"}': `${80 * 86_400}x1`,
    'lockkeeper_certificate_lifetime_seconds{certificate="etcd-ca"}': `${81 * 86_400}x1`
  }],
  ['LockkeeperCertificateExpiringSoon', 'firing', 1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="api"}': '86400x10',
    'lockkeeper_certificate_lifetime_seconds{certificate="api"}': '31536000x10'
  }],
  ['LockkeeperCertificateExpiringSoon', 'inactive', 1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="short-lived"}': '43200x10',
    'lockkeeper_certificate_lifetime_seconds{certificate="short-lived"}': '86400x10'
  }],
  ['LockkeeperCertificateExpiringSoon', 'inactive', 1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="api"}': '864000x10',
    'lockkeeper_certificate_lifetime_seconds{certificate="api"}': '31536000x10'
  }]
]

t.test('each alert fires only under its intended conditions', async t => {
  const alerts = await readFile(ALERTS_FILE, 'utf8')
  const names = [...alerts.matchAll(/alert: (\w+)/g)].map(([, name]) => name)
  t.same([...new Set(cases.map(([name]) => name))].sort(), names.sort(), 'every alert has a test case')
  const directory = await temporaryDirectory(t)
  for (const [alert, expectedState, atMinute, series] of cases) {
    const file = join(directory, 'case.yml')
    // ALERTS is the built-in series that tracks active alerts.
    const firingQuery = `count(ALERTS{alertname="${alert}",alertstate="firing"}) or vector(0)`
    await writeFile(file, JSON.stringify({
      rule_files: [ALERTS_FILE],
      evaluation_interval: '1m',
      tests: [{
        interval: '1m',
        input_series: Object.entries(series).map(([name, values]) => ({ series: name, values })),
        promql_expr_test: [{
          expr: firingQuery,
          eval_time: `${atMinute}m`,
          exp_samples: [{ labels: '{}', value: expectedState === 'firing' ? 1 : 0 }]
        }]
      }]
    }))
    const result = await promisify(execFile)('promtool', ['test', 'rules', file]).then(
      () => 'passed',
      (error: unknown) => String((error as { stdout?: string }).stdout ?? error)
    )
    t.equal(result, 'passed', `${alert} is ${expectedState}`)
  }
})

t.test('the alert on a database says whether defragmenting would help', async t => {
  const file = join(await temporaryDirectory(t), 'case.yml')
  const cases = [[20, /would shrink the database to about 20% of it/], [85, /would not help, because 85% of/]] as const
  for (const [inUse, description] of cases) {
    const series = Object.entries(databaseSeries(90, inUse)).map(([name, values]) => ({ series: name, values }))
    // promtool prints an alert with its annotations only if the test does not expect it.
    const expectation = { alertname: 'LockkeeperDatabaseAlmostFull', eval_time: '3m', exp_alerts: [] }
    const tests = [{ interval: '1m', input_series: series, alert_rule_test: [expectation] }]
    await writeFile(file, JSON.stringify({ rule_files: [ALERTS_FILE], tests }))
    const { stdout, stderr } = spawnSync('promtool', ['test', 'rules', file], { encoding: 'utf8' })
    t.match(stdout + stderr, description)
  }
})

interface QueryResponse {
  readonly status: string
  readonly data?: { readonly result: readonly unknown[] }
}

interface Dashboard {
  readonly panels: ReadonlyArray<{ readonly title: string, readonly targets: ReadonlyArray<{ readonly expr: string }> }>
}

t.test('the scrape configuration in docs/metrics.md works, and every dashboard query is valid', async t => {
  const etcdPort = await findFreePort()
  const previous = await startServer(t)
  const setPort = async (port: number): ReturnType<typeof lockkeeper> =>
    lockkeeper('settings', 'set', `etcd-metrics-port=${port}`, `--data-dir=${previous.dataDir}`)
  t.match(await setPort(previous.port), { code: 2, stderr: 'the cluster uses that port' })
  t.match(await setPort(etcdPort), { code: 0, stdout: 'Restart the members' })
  await previous.stop()
  const server = await startServer(t, { dataDir: previous.dataDir, port: previous.port })
  const directory = await temporaryDirectory(t)
  const port = await findFreePort()
  await writeFile(join(directory, 'lockkeeper.token'), await createBearerToken(server, '--role=viewer'))
  const page = await readFile(join(DEPLOY_DIR, '..', 'docs', 'metrics.md'), 'utf8')
  const documentedConfig = capture(/```yaml\n([^]*?)```/, page)
  const etcdJob = capture(/```yaml\n( +- job_name: etcd[^]*?)```/, page)
    .replace(/targets: \[.*?\]/, `targets: ['127.0.0.1:${etcdPort}']`)
  const { caFile } = JSON.parse(await readFile(join(server.dataDir, 'server.json'), 'utf8')) as { caFile: string }
  const config = documentedConfig
    .replace(/targets: \[.*?\]/, `targets: ['127.0.0.1:${server.port}']`)
    .replace('rule_files:', `${etcdJob}rule_files:`)
    .replace('ca.crt', caFile)
    .replace('alerts.yml', ALERTS_FILE)
  // The default of one minute would only make the test wait. The rules have their own tests, on simulated time.
  await writeFile(join(directory, 'prometheus.yml'), `global: { scrape_interval: 1s }\n${config}`)
  const prometheus = spawn('prometheus', [
    `--config.file=${join(directory, 'prometheus.yml')}`,
    `--storage.tsdb.path=${join(directory, 'data')}`,
    `--web.listen-address=127.0.0.1:${port}`
  ], { stdio: 'ignore' })
  t.teardown(async () => { prometheus.kill(); await once(prometheus, 'close') })
  const query = async (expr: string): Promise<QueryResponse> => {
    const response = await fetch(`http://127.0.0.1:${port}/api/v1/query?query=${encodeURIComponent(expr)}`)
    return await response.json() as QueryResponse
  }
  await until('Prometheus has scraped the server', async () => {
    const { data } = await query('lockkeeper_ready == 1')
    return data !== undefined && data.result.length > 0
  })
  await until('the server and etcd\'s own port report the same quota', async () => {
    const { data } = await query('lockkeeper_member_db_quota_bytes == on () etcd_server_quota_backend_bytes')
    return data?.result.length === 1
  })
  const inUse = await query('0 < lockkeeper_member_db_size_in_use_bytes <= lockkeeper_member_db_size_bytes')
  t.equal(inUse.data?.result.length, 1)
  const { panels } = JSON.parse(await readFile(join(DEPLOY_DIR, 'grafana', 'lockkeeper.json'), 'utf8')) as Dashboard
  for (const { title, targets } of panels) {
    for (const { expr } of targets) {
      const expanded = expr.replaceAll('$job', '.*').replaceAll('$__rate_interval', '1m')
      t.match(await query(expanded), { status: 'success' }, title)
    }
  }
})
