import { Gauge } from 'prom-client'
import type { Registry } from 'prom-client'
import type { ClientRecordsResult } from './records.ts'
import type { ClientRecord } from './rules.ts'

/**
 * Registers the gauges for client certificates, which call `readRecords` on each scrape.
 * If that fails, they keep the last records, so that an outage does not clear an alert.
 */
export function registerClientMetrics (registry: Registry, readRecords: () => Promise<ClientRecordsResult>): void {
  let records: readonly ClientRecord[] = []
  /** Shared by both gauges, and by concurrent scrapes. */
  let pendingRead: Promise<ClientRecordsResult> | undefined
  const gauge = (name: string, help: string, readMs: (record: ClientRecord) => number): void => {
    new Gauge({
      name,
      help,
      labelNames: ['client', 'issued_on', 'directory'],
      registers: [registry],
      async collect () {
        pendingRead ??= readRecords().finally(() => { pendingRead = undefined })
        const read = await pendingRead
        if (read.ok) records = read.records
        this.reset()
        for (const record of records) {
          this.set({ client: record.name, issued_on: record.host, directory: record.directory }, readMs(record) / 1_000)
        }
      }
    })
  }
  gauge('lockkeeper_client_certificate_expiry_timestamp_seconds',
    'Expiry time of each certificate in `lockkeeper cert list`', ({ expiresAtMs }) => expiresAtMs)
  gauge('lockkeeper_client_certificate_lifetime_seconds',
    'Total lifetime of each certificate in `lockkeeper cert list`', record => record.expiresAtMs - record.issuedAtMs)
}
