import t from 'tap'
import { DEFAULT_POLICY } from '../../../src/admission/rules/policy.ts'
import { parseStoredSettings } from '../../../src/admission/state/codec.ts'
import {
  filterSettings, parseSettings, pickEtcdSettings, resolveSettings, toPolicy
} from '../../../src/config/settings.ts'

t.test('rejects settings with which etcd would not start or would never compact', async t => {
  for (const [values, message] of [
    [{ 'heartbeat-interval': '500' }, /election-timeout \(1000\) must be at least 5 times/],
    [{ 'election-timeout': '60000' }, /between 500 and 10000/],
    [{ 'quota-backend-bytes': '8GB' }, /number of bytes/],
    [{ 'quota-backend-bytes': '8' }, /number of bytes/],
    [{ 'auto-compaction-retention': '1d' }, /duration/],
    [{ 'auto-compaction-mode': 'revision' }, /number of revisions/],
    [{ 'auto-compaction-retention': '10000' }, /as hours/],
    [{ 'etcd-metrics-port': '80' }, /between 1024 and 65535/],
    [{ 'etcd-metrics-port': '9443' }, /none of/],
    [{ 'etcd-metrics-port': 'http://0.0.0.0:2381' }, /such as 2381/],
    [{ 'force-new-cluster': 'true' }, /unknown setting/]
  ] as const) {
    t.throws(() => parseSettings(values), { code: 'InvalidSetting', message })
  }
})

t.test('a value that is out of bounds can be neither set nor read', async t => {
  for (const values of [
    { 'quota-backend-bytes': '999999999999999' },
    { 'quota-backend-bytes': '100000' },
    { 'heartbeat-interval': '1', 'election-timeout': '5' },
    { 'heartbeat-interval': '10000', 'election-timeout': '50000' },
    { 'max-request-bytes': '999999999' },
    { 'max-txn-ops': '1' },
    { 'auto-compaction-retention': '0.000001ms' },
    { 'auto-compaction-retention': '876000h' },
    { 'auto-compaction-retention': '999999999' },
    { 'auto-compaction-mode': 'revision', 'auto-compaction-retention': '1h' },
    { 'peer-cidr': '10.0.0.1,'.repeat(1_000) },
    { 'external-url': `https://${'a'.repeat(300)}` },
    { 'external-url': 'https://*.example' },
    { 'external-url': 'https://:password@example' },
    { 'external-url': 'https://join\n.example' }
  ]) {
    t.throws(() => parseSettings(values), { code: 'InvalidSetting' })
    t.same(filterSettings(values), {})
  }
})

t.test('reports the flags of a running etcd even if they are out of bounds', async t => {
  const flags = { 'heartbeat-interval': '1', 'election-timeout': '5' }
  t.same(pickEtcdSettings({ ...flags, 'name': 'm1', 'quota-backend-bytes': '1 --force-new-cluster' }), flags)
})

t.test('an oversized record counts as malformed', async t => {
  t.equal(parseStoredSettings(JSON.stringify({ padding: 'x'.repeat(40_000) })), undefined)
})

t.test('normalizes values that etcd would interpret differently', async t => {
  t.same(parseSettings({ 'quota-backend-bytes': '0', 'heartbeat-interval': '0100' }),
    { 'quota-backend-bytes': '2147483648', 'heartbeat-interval': '100' })
})

t.test('drops stored values that are unknown, invalid or in conflict', async t => {
  const stored = {
    'force-new-cluster': 'true',
    'quota-backend-bytes': '1 --force-new-cluster',
    'heartbeat-interval': '900',
    'election-timeout': '2000',
    'max-members': '5'
  }
  t.same(filterSettings(stored), { 'max-members': '5' })
})

t.test('only a standalone cluster compacts and backs up by default, and takes its external URL from etcd', async t => {
  const stored = { 'external-url': 'https://join.example' }
  t.same(resolveSettings(stored, true),
    { ...stored, 'auto-compaction-mode': 'periodic', 'auto-compaction-retention': '1h', 'backup-interval': '6h' })
  t.same(resolveSettings(stored, false), {})
})

t.test('the policy has defaults for absent settings', async t => {
  t.same(toPolicy({}), DEFAULT_POLICY)
  t.same(toPolicy({ 'start-timeout': '90s', 'peer-cidr': 'any' }), { ...DEFAULT_POLICY, startTimeoutMs: 90_000 })
})
