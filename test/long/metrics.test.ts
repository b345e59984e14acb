/** The files in deploy/ for Prometheus and Grafana, tested with a real Prometheus (`apt-get install prometheus`). */
import t from 'tap'
import { execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { findFreePort } from '../../src/lib/free-port.ts'
import { createBearerToken, startServer, temporaryDirectory } from '../support/server.ts'
import { until } from '../support/until.ts'

if (spawnSync('promtool', ['--version']).error !== undefined) {
  throw new Error('Prometheus is needed: apt-get install prometheus')
}

const DEPLOY = join(import.meta.dirname, '..', '..', 'deploy')
const ALERTS = join(DEPLOY, 'prometheus', 'alerts.yml')

/**
 * For each alert the minute at which it has to fire (negative: at which it must not), and the series that it sees.
 * Values are in promtool's notation: `a+bxn` means a, a+b, … a+nb.
 */
const cases: ReadonlyArray<readonly [alert: string, minutes: number, series: Readonly<Record<string, string>>]> = [
  ['LockkeeperNoQuorum', 3, { 'lockkeeper_ready{instance="a"}': '0x10' }],
  ['LockkeeperNoQuorum', -3, { 'lockkeeper_ready{instance="a"}': '0x10', 'lockkeeper_ready{instance="b"}': '1x10' }],
  ['LockkeeperNoQuorum', 3, { 'up{job="lockkeeper",instance="a"}': '0x10' }],
  ['LockkeeperServerDown', 8, { 'up{job="lockkeeper"}': '0x10' }],
  ['LockkeeperNoFailureTolerance', 8, {
    'lockkeeper_failure_tolerance': '0x10',
    'lockkeeper_members{role="voter",health="healthy"}': '2x10',
    'lockkeeper_members{role="voter",health="unreachable"}': '1x10'
  }],
  ['LockkeeperNoFailureTolerance', -8, {
    'lockkeeper_failure_tolerance': '0x10',
    'lockkeeper_members{role="voter",health="healthy"}': '1x10'
  }],
  ['LockkeeperMemberDown', 8, { 'lockkeeper_members{role="voter",health="unreachable"}': '1x10' }],
  ['LockkeeperJoinStuck', 20, { lockkeeper_join_lock_acquired_timestamp_seconds: '1x30' }],
  ['LockkeeperJoinStuck', -20, { lockkeeper_join_lock_acquired_timestamp_seconds: '0x30' }],
  ['LockkeeperFrequentEvictions', 59, { 'lockkeeper_join_steps_total{step="evicted"}': '0+1x60' }],
  ['LockkeeperEtcdAlarm', 1, { 'lockkeeper_etcd_alarm{alarm="NOSPACE"}': '1x10' }],
  ['LockkeeperPaused', 250, { lockkeeper_paused: '1x300' }],
  ['LockkeeperCertificateExpiringSoon', 1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="api"}': '86400x10',
    'lockkeeper_certificate_start_timestamp_seconds{certificate="api"}': '-31536000x10'
  }],
  ['LockkeeperCertificateExpiringSoon', -1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="for a day"}': '43200x10',
    'lockkeeper_certificate_start_timestamp_seconds{certificate="for a day"}': '-43200x10'
  }],
  ['LockkeeperCertificateExpiringSoon', -1, {
    'lockkeeper_certificate_expiry_timestamp_seconds{certificate="api"}': '864000x10',
    'lockkeeper_certificate_start_timestamp_seconds{certificate="api"}': '-31536000x10'
  }]
]

t.test('each alert comes when it should, and only then', async t => {
  const alerts = await readFile(ALERTS, 'utf8')
  const names = [...alerts.matchAll(/alert: (\w+)/g)].map(([, name]) => name)
  t.same([...new Set(cases.map(([name]) => name))].sort(), names.sort(), 'none without a case')
  const directory = await temporaryDirectory(t)
  for (const [alert, minutes, series] of cases) {
    const file = join(directory, 'case.yml')
    // ALERTS is Prometheus's own series of the alerts that fire.
    const firing = `count(ALERTS{alertname="${alert}",alertstate="firing"}) or vector(0)`
    await writeFile(file, JSON.stringify({
      rule_files: [ALERTS],
      evaluation_interval: '1m',
      tests: [{
        interval: '1m',
        input_series: Object.entries(series).map(([name, values]) => ({ series: name, values })),
        promql_expr_test: [{
          expr: firing,
          eval_time: `${Math.abs(minutes)}m`,
          exp_samples: [{ labels: '{}', value: minutes > 0 ? 1 : 0 }]
        }]
      }]
    }))
    const result = await promisify(execFile)('promtool', ['test', 'rules', file]).then(
      () => 'as expected',
      (error: unknown) => String((error as { stdout?: string }).stdout ?? error)
    )
    t.equal(result, 'as expected', `${alert} ${minutes > 0 ? 'fires' : 'does not fire'}`)
  }
})

interface QueryAnswer {
  readonly status: string
  readonly data?: { readonly result: readonly unknown[] }
}

interface Dashboard {
  readonly panels: ReadonlyArray<{ readonly title: string, readonly targets: ReadonlyArray<{ readonly expr: string }> }>
}

t.test('Prometheus reads a server as docs/metrics.md says, and can answer all that the dashboard asks', async t => {
  const server = await startServer(t)
  const directory = await temporaryDirectory(t)
  const port = await findFreePort()
  await writeFile(join(directory, 'lockkeeper.token'), await createBearerToken(server, '--role=viewer'))
  const page = await readFile(join(DEPLOY, '..', 'docs', 'metrics.md'), 'utf8')
  const [, documented = ''] = /```yaml\n([^]*?)```/.exec(page) ?? []
  const config = documented
    .replace(/targets: \[.*?\]/, `targets: ['127.0.0.1:${server.port}']`)
    .replace('ca.crt', /CA: (.*?)\)/.exec(server.output())?.[1] ?? '')
    .replace('alerts.yml', ALERTS)
  await writeFile(join(directory, 'prometheus.yml'), `global: { scrape_interval: 1s }\n${config}`)
  const prometheus = spawn('prometheus', [
    `--config.file=${join(directory, 'prometheus.yml')}`,
    `--storage.tsdb.path=${join(directory, 'data')}`,
    `--web.listen-address=127.0.0.1:${port}`
  ], { stdio: 'ignore' })
  t.teardown(async () => { prometheus.kill(); await once(prometheus, 'close') })
  const query = async (expr: string): Promise<QueryAnswer> => {
    const response = await fetch(`http://127.0.0.1:${port}/api/v1/query?query=${encodeURIComponent(expr)}`)
    return await response.json() as QueryAnswer
  }
  await until('Prometheus has asked the server', async () => {
    const { data } = await query('lockkeeper_ready == 1')
    return data !== undefined && data.result.length > 0
  })
  const { panels } = JSON.parse(await readFile(join(DEPLOY, 'grafana', 'lockkeeper.json'), 'utf8')) as Dashboard
  for (const { title, targets } of panels) {
    for (const { expr } of targets) {
      const concrete = expr.replaceAll('$job', '.*').replaceAll('$__rate_interval', '1m')
      t.match(await query(concrete), { status: 'success' }, title)
    }
  }
})
