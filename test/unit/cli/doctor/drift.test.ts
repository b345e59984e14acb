import t from 'tap'
import { diagnoseDrift, diagnoseLostSettings, diagnoseOverrides, findDrift } from '../../../../src/cli/doctor/drift.ts'

const withQuotas = (...quotas: string[]): Parameters<typeof findDrift>[2] =>
  quotas.map((quota, index) => ({ name: `m${index + 1}`, flags: { 'quota-backend-bytes': quota } }))

t.test('reports members that differ from each other if there is no setting', async t => {
  t.match(diagnoseDrift(findDrift({}, false, withQuotas('2', '8', '8'))),
    [{ severity: 'error', message: 'm1 (2), m2 (8), m3 (8)', remediation: 'settings set quota-backend-bytes=' }])
  t.same(findDrift({}, false, [...withQuotas('8', '8'), { name: 'unknown', flags: {} }]), [])
})

t.test('reports only the members that differ from a setting', async t => {
  t.same(findDrift({ 'quota-backend-bytes': '8' }, false, withQuotas('2', '8')),
    [{ setting: 'quota-backend-bytes', expected: '8', members: [{ name: 'm1', value: '2' }] }])
})

t.test('expects etcd\'s default for an absent setting only in a standalone cluster', async t => {
  t.match(findDrift({}, true, withQuotas('8', '8')), [{ expected: '2147483648' }])
})

t.test('reports a metrics port that differs from the setting, except on a member that does not know it', async t => {
  const members = [
    { name: 'm1', flags: { 'etcd-metrics-port': '2381' } },
    { name: 'm2', flags: { 'etcd-metrics-port': 'off' } },
    { name: 'older', flags: {} }
  ]
  t.match(diagnoseDrift(findDrift({ 'etcd-metrics-port': '2381' }, true, members)),
    [{ message: /on m2 \(off\)\.$/, remediation: 'another program has that port' }])
  t.same(findDrift({}, false, members),
    [{ setting: 'etcd-metrics-port', expected: 'off', members: [{ name: 'm1', value: '2381' }] }])
})

t.test('warns about a server option only if it contradicts a cluster setting', async t => {
  const findings = diagnoseOverrides({ 'max-members': '5', 'lock-ttl': '3s' },
    { 'max-members': '9', 'lock-ttl': '3s', 'start-timeout': '3m' })
  t.same(findings.map(({ message }) => /--[\w-]+/.exec(message)?.[0]), ['--max-members'])
})

t.test('reports lost settings, but not an attached cluster that has never had any', async t => {
  const version = { settings: {}, revision: 1 }
  t.match(diagnoseLostSettings({ kind: 'lost', version }, false), [{ code: 'SettingsLost', severity: 'warning' }])
  t.match(diagnoseLostSettings({ kind: 'unset' }, true), [{ code: 'SettingsLost', severity: 'error' }])
  t.same(diagnoseLostSettings({ kind: 'unset' }, false), [])
  t.same(diagnoseLostSettings({ kind: 'stored', version }, true), [])
})
