import t from 'tap'
import { parseVersion } from '../../../../../src/etcd/version.ts'
import { parseExtraFlags } from '../../../../../src/member/etcd/config.ts'
import { checkCompatibility, findInheritanceWarning } from '../../../../../src/member/join/preflight/compatibility.ts'
import { MemberDir } from '../../../../../src/member/state/directory.ts'
import { processPlatform } from '../../../../../src/platforms/process/platform.ts'
import { SYSTEMD_REMEDIES } from '../../../../../src/platforms/systemd/platform.ts'
import { dryRunResponse } from '../../../../support/joiner.ts'

const GIB = 1024 ** 3
const JOIN = processPlatform(new MemberDir('/srv/m2'), 'join').remedies

function check (
  etcd: object, { flags = [] as string[], clockOffsetMs = 0, version = '3.6.17', cluster = {}, remedies = JOIN } = {}
): void {
  const dryRun = dryRunResponse({ etcd, ...cluster }, clockOffsetMs)
  checkCompatibility(dryRun, parseVersion(version)!, parseExtraFlags(flags), remedies)
}

t.test('accepts a custom quota unless it is smaller than the cluster\'s', async t => {
  const etcd = { flags: { 'quota-backend-bytes': String(4 * GIB) } }
  const checkQuota = (bytes: number) => () => check(etcd, { flags: [`--quota-backend-bytes=${bytes}`] })
  for (const bytes of [4 * GIB, 8 * GIB, -1]) t.doesNotThrow(checkQuota(bytes))
  for (const bytes of [3 * GIB, 0]) t.throws(checkQuota(bytes), { code: 'SettingMismatch', message: /--quota/ })
})

t.test('refuses a member whose database would not fit, whatever the source of its quota', async t => {
  const quota = (bytes: number) => ({ 'quota-backend-bytes': String(bytes) })
  const own = (bytes: number) => ({ flags: [`--quota-backend-bytes=${bytes}`] })
  const cases: Record<string, [etcd: object, options: Parameters<typeof check>[1], code: string | undefined]> = {
    'unknown, with a small database': [{ dbSize: GIB }, {}, undefined],
    'unknown, with a database that may outgrow the default': [{ dbSize: GIB + 1 }, {}, 'QuotaTooSmall'],
    'unknown, but passed': [{ dbSize: 3 * GIB }, own(8 * GIB), undefined],
    'unknown, but set': [{ dbSize: 3 * GIB }, { cluster: { settings: quota(8 * GIB) } }, undefined],
    'passed, and too small': [{ dbSize: 3 * GIB }, own(3 * GIB), 'QuotaTooSmall'],
    'inherited': [{ dbSize: 3 * GIB, flags: quota(4 * GIB) }, {}, undefined],
    'inherited, and unlimited': [{ dbSize: 300 * GIB, flags: quota(-1) }, {}, undefined],
    'passed, below an unlimited one': [{ dbSize: 0, flags: quota(-1) }, own(8 * GIB), 'SettingMismatch'],
    'an outdated setting': [
      { dbSize: 3 * GIB, flags: quota(8 * GIB) }, { cluster: { settings: quota(2 * GIB) } }, 'QuotaTooSmall'
    ],
    'the default of a standalone cluster': [{ dbSize: 3 * GIB }, { cluster: { standalone: true } }, 'QuotaTooSmall'],
    'an alarm, which makes the joiner wait': [
      { dbSize: 3 * GIB, flags: quota(2 * GIB) }, { cluster: { verdict: 'wait', reason: 'Alarm' } }, undefined
    ]
  }
  for (const [name, [etcd, options, code]] of Object.entries(cases)) {
    if (code === undefined) t.doesNotThrow(() => { check(etcd, options) }, name)
    else t.throws(() => { check(etcd, options) }, { code }, name)
  }
})

t.test('rejects a heartbeat interval that differs from the cluster\'s, if that is known', async t => {
  const flags = ['--heartbeat-interval', '150']
  const mismatch = { code: 'SettingMismatch', message: /--heartbeat-interval=150/ }
  t.throws(() => check({ flags: { 'heartbeat-interval': '100' } }, { flags }), mismatch)
  t.throws(() => check({}, { flags, cluster: { standalone: true } }), mismatch, 'a standalone cluster uses the default')
  t.doesNotThrow(() => check({}, { flags, cluster: { standalone: true, settings: { 'heartbeat-interval': '150' } } }))
  t.doesNotThrow(() => check({}, { flags }))
})

t.test('warns about the flags that neither the cluster settings nor the operator provide', async t => {
  const unknown = ['heartbeat-interval', 'election-timeout', 'max-request-bytes']
  const extraFlags = parseExtraFlags(['--election-timeout=5000'])
  t.match(findInheritanceWarning(unknown, { 'heartbeat-interval': '500' }, extraFlags),
    { code: 'SettingsUnknown', message: /defaults: max-request-bytes\./ })
  t.equal(findInheritanceWarning(unknown.slice(0, 2), { 'heartbeat-interval': '500' }, extraFlags), undefined)
})

t.test('accepts only the cluster\'s minor version or the next one', async t => {
  const code = 'VersionMismatch'
  t.doesNotThrow(() => check({ versions: ['3.6.17', '3.5.30'] }), 'during a rolling upgrade')
  t.throws(() => check({ versions: ['3.7.0'] }), { code, message: /3\.6\.17 .* 3\.7\.0/ })
  t.throws(() => check({ versions: ['3.5.30'] }, { version: '3.7.4' }), { code, message: /install etcd 3\.5 / })
})

t.test('under the installer, the remedy for another version is the installer\'s option', async t => {
  t.throws(() => check({ versions: ['3.6.17'] }, { version: '3.5.33', remedies: SYSTEMD_REMEDIES }),
    { code: 'VersionMismatch', message: /`lockkeeper install member --etcd-version 3\.6`/ })
})

t.test('rejects clock skew that would invalidate new certificates', async t => {
  t.doesNotThrow(() => check({}, { clockOffsetMs: 60_000 }))
  t.throws(() => check({}, { clockOffsetMs: 12 * 60_000 }), { code: 'ClockSkew', message: /12 minutes behind/ })
  t.throws(() => check({}, { clockOffsetMs: -12 * 60_000 }), { code: 'ClockSkew', message: /12 minutes ahead/ })
})

t.test('requires the operator to pass a flag of the other members that is out of bounds', async t => {
  const etcd = { flags: { 'election-timeout': '30000' } }
  t.throws(() => check(etcd), { code: 'SettingMismatch', message: /-- --election-timeout=30000$/ })
  t.throws(() => check(etcd, { flags: ['--election-timeout=1000'] }), { code: 'SettingMismatch' })
  t.doesNotThrow(() => check(etcd, { flags: ['--election-timeout=30000'] }))
})

t.test('advises an upgrade of a cluster without learners, whatever the local version', async t => {
  for (const version of ['3.4.45', '3.6.17']) {
    t.throws(() => check({ versions: ['3.3.15'] }, { version }), { message: /3\.3\.15.*Upgrade every member/ })
  }
})
