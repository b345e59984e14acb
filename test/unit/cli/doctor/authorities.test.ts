import t from 'tap'
import { diagnoseCas, diagnoseLoadedCas } from '../../../../src/cli/doctor/authorities.ts'
import { createCa } from '../../../../src/pki/certificates.ts'
import { readValidity } from '../../../../src/pki/validity.ts'

const DAY_MS = 24 * 3_600_000
const cas = [{ name: 'etcd CA', cert: (await createCa('company')).cert }]
const { notAfterMs } = readValidity(cas[0]!.cert)

t.test('an expiring CA is named, first in a warning and then in an error', async t => {
  const diagnose = (daysLeft: number): unknown => diagnoseCas(cas, notAfterMs - daysLeft * DAY_MS, '')
  t.strictSame(diagnose(91), [])
  t.match(diagnose(89), [{ severity: 'warning', message: /^The etcd CA "CN=company" expires on/ }])
  t.match(diagnose(29), [{ severity: 'error' }])
  t.match(diagnose(-1), [{ severity: 'error', message: /expired on/ }])
})

t.test('a member is reported until it has restarted with the renewed CA', async t => {
  const loaded = [{ member: 'm1', expiryMs: notAfterMs }, { member: 'm2', expiryMs: Date.now() + DAY_MS }]
  const findings = diagnoseLoadedCas(cas, loaded, Date.now(), { restartMembers: 'restart them' })
  t.strictSame(findings.map(({ severity, message }) => [severity, message.slice(0, 2)]), [['error', 'm2']])
})
