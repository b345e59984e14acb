/** Applies changes to the cluster settings while the server is running. */
import { isDeepStrictEqual } from 'node:util'
import type { Policy } from '../admission/rules/policy.ts'
import type { StoredSettings } from '../admission/rules/types.ts'
import { followViews } from '../admission/view.ts'
import type { ViewCache } from '../admission/view.ts'
import { toPolicy } from '../config/settings.ts'
import type { Settings } from '../config/settings.ts'
import type { Logger } from '../lib/logger.ts'

export interface LiveSettings {
  /** Returns the cluster settings, overridden by this server's options. */
  readonly current: () => Settings
  /** Returns the admission policy that the current settings describe. */
  readonly policy: () => Policy
  /** Applies the settings of every new view, before any request can act on that view. */
  readonly follow: (views: Pick<ViewCache, 'latest' | 'onRefresh'>) => void
  readonly onChange: (listener: () => void) => void
}

/**
 * Creates the server's settings.
 * @param cached the settings to use until etcd responds
 * @param overrides the settings that the server's options specify
 * @param resolve returns the settings that are in effect, given the stored ones
 */
export function createLiveSettings (
  cached: Settings, overrides: Settings, resolve: (stored: StoredSettings) => Settings, logger: Logger
): LiveSettings {
  let stored: object = cached
  let current = { ...resolve(cached), ...overrides }
  let policy = toPolicy(current)
  const listeners: Array<() => void> = []
  return {
    current: () => current,
    policy: () => policy,
    onChange: listener => { listeners.push(listener) },
    follow (views) {
      followViews(views, view => {
        if (isDeepStrictEqual(view.settings, stored)) return
        stored = view.settings
        current = { ...resolve(view.settings), ...overrides }
        policy = toPolicy(current)
        logger.info({ event: 'settings-applied', settings: current }, 'applied the cluster settings')
        for (const listener of listeners) listener()
      })
    }
  }
}
