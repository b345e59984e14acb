import t from 'tap'
import { parseVersion } from '../../../../src/etcd/version.ts'
import { parseExtraFlags } from '../../../../src/member/config.ts'
import { checkCompatibility } from '../../../../src/member/preflight/compatibility.ts'
import type { ClusterSettings } from '../../../../src/member/state-file.ts'
import { dryRunResponse } from '../../../support/joiner.ts'

const GIB = 1024 ** 3
const NO_SETTINGS = { quotaBytes: undefined, heartbeatMs: undefined, electionMs: undefined }

function check (etcd: object, { flags = [] as string[], clockOffsetMs = 0, version = '3.6.17' } = {}): ClusterSettings {
  return checkCompatibility(dryRunResponse({ etcd }, clockOffsetMs), parseVersion(version)!, parseExtraFlags(flags))
}

t.test('inherits the cluster\'s quota and Raft timing', async t => {
  const settings = { quotaBytes: 8 * GIB, heartbeatMs: 500, electionMs: 5_000 }
  t.same(check({ versions: ['3.6.17'], ...settings }), settings)
  t.same(check({ versions: [], quotaBytes: 2 * GIB }), NO_SETTINGS, 'the default quota needs no flag')
  t.same(check({}), NO_SETTINGS, 'the server reports no settings')
})

t.test('accepts a custom quota unless it is smaller than the cluster\'s', async t => {
  const cluster = { quotaBytes: 4 * GIB, heartbeatMs: 100 }
  const checkQuota = (bytes: number): ClusterSettings => check(cluster, { flags: [`--quota-backend-bytes=${bytes}`] })
  for (const bytes of [4 * GIB, 8 * GIB, -1]) t.same(checkQuota(bytes), { ...NO_SETTINGS, heartbeatMs: 100 })
  for (const bytes of [3 * GIB, 0]) t.throws(() => checkQuota(bytes), { code: 'SettingMismatch', message: /--quota/ })
})

t.test('rejects a heartbeat interval that differs from the cluster\'s', async t => {
  t.throws(() => check({ heartbeatMs: 100 }, { flags: ['--heartbeat-interval', '300'] }),
    { code: 'SettingMismatch', message: /--heartbeat-interval=300/ })
})

t.test('accepts only the cluster\'s minor version or the next one', async t => {
  const code = 'VersionMismatch'
  t.same(check({ versions: ['3.6.17', '3.5.30'] }), NO_SETTINGS, 'during a rolling upgrade')
  t.throws(() => check({ versions: ['3.7.0'] }), { code, message: /3\.6\.17 .* 3\.7\.0/ })
  t.throws(() => check({ versions: ['3.5.30'] }, { version: '3.7.4' }), { code, message: /Install etcd 3\.5 / })
})

t.test('rejects clock skew that would invalidate new certificates', async t => {
  t.same(check({}, { clockOffsetMs: 60_000 }), NO_SETTINGS)
  t.throws(() => check({}, { clockOffsetMs: 12 * 60_000 }), { code: 'ClockSkew', message: /12 minutes behind/ })
  t.throws(() => check({}, { clockOffsetMs: -12 * 60_000 }), { code: 'ClockSkew', message: /12 minutes ahead/ })
})
