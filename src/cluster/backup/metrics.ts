import { Gauge } from 'prom-client'
import type { Registry } from 'prom-client'
import { toUnixSeconds } from '../../api/status/metrics.ts'
import type { BackupStatus } from './status.ts'

/** Registers gauges that call `readStatus` on each scrape. They are omitted if it returns undefined. */
export function registerBackupMetrics (registry: Registry, readStatus: () => Promise<BackupStatus | undefined>): void {
  const gauge = (name: string, help: string, readTime: (status: BackupStatus) => string | undefined): void => {
    new Gauge({
      name,
      help,
      registers: [registry],
      async collect () {
        try {
          const status = await readStatus()
          if (status === undefined) this.remove()
          else this.set(toUnixSeconds(readTime(status)))
        } catch {
          // An unreadable directory must not fail the scrape. It counts as overdue, so that the alert fires.
          this.set(0)
        }
      }
    })
  }
  gauge('lockkeeper_backup_last_success_timestamp_seconds',
    'Time of the newest scheduled backup on this node, or 0 if there is none; absent if they are disabled',
    ({ newest }) => newest?.createdAt)
  gauge('lockkeeper_backup_due_timestamp_seconds',
    'Time at which the next scheduled backup on this node is due; absent if they are disabled', ({ dueAt }) => dueAt)
}
