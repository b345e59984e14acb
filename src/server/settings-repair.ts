import type { ClusterView } from '../admission/rules/types.ts'
import { repairSettings } from '../admission/state/stored-settings.ts'
import { followViews } from '../admission/view.ts'
import type { ViewFeed } from '../admission/view.ts'
import type { Store } from '../lib/etcd.ts'
import type { Logger } from '../lib/logger.ts'

/** Attempts a repair whenever a view shows that the settings are lost. */
export function repairLostSettings (views: ViewFeed, store: Store, logger: Logger): void {
  let isRepairing = false
  let hasReportedFailure = false
  async function repair ({ settingsSource }: ClusterView): Promise<void> {
    if (isRepairing || settingsSource.kind !== 'lost') return
    isRepairing = true
    const repaired = await repairSettings(store, settingsSource.version)
    isRepairing = false
    if (repaired.ok && repaired.value) {
      logger.warn({ event: 'settings-repaired' }, 'an etcd client deleted or damaged the cluster settings; ' +
      'wrote them back from this server\'s copy')
    }
    if (!repaired.ok && !hasReportedFailure) {
      logger.warn({ event: 'settings-lost', detail: repaired.failure.message }, 'cannot write the lost cluster ' +
      'settings back to etcd; they stay in force, and this server keeps trying')
    }
    hasReportedFailure = !repaired.ok
  }
  followViews(views, view => { void repair(view) })
}
