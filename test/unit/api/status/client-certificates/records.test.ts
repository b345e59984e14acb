import { Registry } from 'prom-client'
import t from 'tap'
import { checkClientCertificates } from '../../../../../src/api/status/client-certificates/findings.ts'
import { registerClientMetrics } from '../../../../../src/api/status/client-certificates/metrics.ts'
import {
  CLIENT_RECORDS_KEY, forgetClient, readClientRecords, recordClient
} from '../../../../../src/api/status/client-certificates/records.ts'
import { MAX_CLIENT_RECORDS } from '../../../../../src/api/status/client-certificates/rules.ts'
import { createMemoryStore } from '../../../../support/memory-store.ts'
import { clientRecord, DAY_MS } from './fixtures.ts'

const app = clientRecord()
const failure = { kind: 'ambiguous', message: 'timed out' } as const
const WITH_QUORUM = { stale: false }

t.test('concurrent commands keep each other\'s records', async t => {
  const store = createMemoryStore()
  await recordClient(store, app)
  const records = Array.from({ length: 10 }, (_, index) => clientRecord({ host: `h${index}` }))
  await Promise.all([forgetClient(store, app), ...records.map(async record => recordClient(store, record))])
  t.same(await readClientRecords(store), { ok: true, records })
})

t.test('a lost response is a failure, and a rerun leaves one record', async t => {
  const store = createMemoryStore()
  store.injectFaults((_call, txn) => txn?.success[0]?.op === 'put' ? { failure, applied: true } : undefined)
  t.has(await recordClient(store, app), { ok: false })
  store.injectFaults(undefined)
  t.has(await recordClient(store, app), { ok: true, wasMalformed: false })
  t.same(await readClientRecords(store), { ok: true, records: [app] })
})

t.test('neither a failed read nor an invalid record damages the other records', async t => {
  const store = createMemoryStore()
  await recordClient(store, app)
  t.has(await recordClient(store, clientRecord({ directory: '/a\nb' })), { ok: false })
  store.injectFaults((_call, txn) => txn?.success[0]?.op === 'get' ? { failure } : undefined)
  t.has(await recordClient(store, clientRecord({ name: 'other' })), { ok: false })
  t.same(await readClientRecords(store), { ok: true, records: [app] })
})

t.test('a malformed key is a warning, until the next certificate replaces it', async t => {
  const defects = [
    { name: '--json' }, { host: '\u001b[2J' }, { directory: 'relative' }, { expiresAtMs: 1e18 }, { extra: [[]] },
    { extra: 'x'.repeat(2_048) }
  ]
  const documents = [{}, Array(MAX_CLIENT_RECORDS + 1).fill(app), ...defects.map(defect => [{ ...app, ...defect }])]
  for (const value of ['not JSON', ...documents.map(document => JSON.stringify(document))]) {
    const store = createMemoryStore()
    await store.txn({ compare: [], success: [{ op: 'put', key: CLIENT_RECORDS_KEY, value }] }, { timeoutMs: 1 })
    t.match(await checkClientCertificates(store, WITH_QUORUM, 0), [{ code: 'CheckIncomplete', severity: 'warning' }])
    t.same(await checkClientCertificates(store, { stale: true }, 0), [])
    t.has(await recordClient(store, app), { ok: true, wasMalformed: true })
    t.same(await checkClientCertificates(store, WITH_QUORUM, 0), [])
  }
})

t.test('the remedy repeats the original options, and is safe to paste', async t => {
  const store = createMemoryStore()
  await recordClient(store, clientRecord({ directory: '/a; b', hasCommonName: false, endpoints: ['https://e:2379'] }))
  const remediation = 'cert issue app --out \'/a; b\' --ttl 2400h --no-common-name --endpoints https://e:2379`'
  for (const [day, message] of [[95, 'expires on'], [105, 'expired on']] as const) {
    const findings = await checkClientCertificates(store, WITH_QUORUM, day * DAY_MS)
    t.match(findings, [{ code: 'ClientCertificateExpiring', severity: 'warning', message, remediation }])
  }
  t.match(await checkClientCertificates(store, WITH_QUORUM, 9_999 * DAY_MS), [{ message: 'expired on' }])
})

t.test('a series ends when its record is forgotten, but not when it expires or etcd fails', async t => {
  const store = createMemoryStore()
  const registry = new Registry()
  registerClientMetrics(registry, async () => readClientRecords(store))
  const scrape = async (): Promise<string[]> => (await registry.metrics()).match(/^lockkeeper.*/gm) ?? []
  await recordClient(store, clientRecord({ issuedAtMs: 1e11, expiresAtMs: 9e11 }))
  const labels = '{client="app",issued_on="m1",directory="/etc/app"}'
  const series = [
    `lockkeeper_client_certificate_expiry_timestamp_seconds${labels} 900000000`,
    `lockkeeper_client_certificate_lifetime_seconds${labels} 800000000`
  ]
  t.same(await scrape(), series)
  t.equal(store.calls.filter(call => call === 'readLocal').length, 1)
  store.injectFaults(() => ({ failure }))
  t.same(await scrape(), series)
  store.injectFaults(undefined)
  await forgetClient(store, app)
  t.same(await scrape(), [])
})
