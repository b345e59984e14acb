import { repairSettings } from '../admission/state/stored-settings.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import type { Store } from '../lib/etcd.ts'
import type { Logger } from '../lib/logger.ts'

/** Attempts a repair whenever a view shows that the settings are lost. */
export function repairLostSettings (views: ViewFeed, store: Store, logger: Logger): void {
  let hasReportedFailure = false
  followViews(views, async ({ settingsSource }) => {
    if (settingsSource.kind !== 'lost') return
    const repaired = await repairSettings(store, settingsSource.version)
    if (repaired.ok && repaired.value) {
      logger.warn({ event: 'settings-repaired' }, 'an etcd client deleted or damaged the cluster settings; ' +
      'wrote them back from this server\'s copy')
    }
    if (!repaired.ok && !hasReportedFailure) {
      logger.warn({ event: 'settings-lost', detail: repaired.failure.message }, 'cannot write the lost cluster ' +
      'settings back to etcd; they stay in force, and this server keeps trying')
    }
    hasReportedFailure = !repaired.ok
  })
}
