/** Writes the cluster settings back after an etcd client has deleted or damaged them. */
import { repairSettings } from '../admission/state/stored-settings.ts'
import type { ViewCache } from '../admission/view.ts'
import type { Store } from '../lib/etcd.ts'
import type { Logger } from '../lib/logger.ts'

/** Attempts a repair whenever a view shows that the settings are lost. */
export function repairLostSettings (
  views: Pick<ViewCache, 'latest' | 'onRefresh'>, store: Store, logger: Logger
): void {
  let isRepairing = false
  let hasReportedFailure = false
  async function repair (): Promise<void> {
    const view = views.latest()
    if (isRepairing || view?.stale !== false || view.settingsSource.kind !== 'lost') return
    isRepairing = true
    const repaired = await repairSettings(store, view.settingsSource.version)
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
  void repair()
  views.onRefresh(() => { void repair() })
}
