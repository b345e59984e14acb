/**
 * Decides which cluster settings are in force. Any etcd client can delete or overwrite their key, so a missing record
 * does not mean that an operator chose the defaults. That choice is stored as an empty record.
 */
import type { SettingsDecision, SettingsVersion } from './types.ts'

/** The settings as etcd has them. */
export interface SettingsRecord extends SettingsVersion {
  /** True if a node wrote the record back from its copy. Another node may have a newer one. */
  readonly isRepaired: boolean
}

/** A node's copy of the settings. */
export interface SavedSettings extends SettingsVersion {
  /** In hexadecimal. */
  readonly clusterId: string
}

/** Returns the newest copy from one cluster. Revisions of different clusters are not comparable. */
export function selectCopy (saved: readonly SavedSettings[], clusterId: string): SettingsVersion | undefined {
  const [newest] = saved.filter(copy => copy.clusterId === clusterId).sort((a, b) => b.revision - a.revision)
  return newest && { settings: newest.settings, revision: newest.revision }
}

/**
 * Chooses between etcd's record and a node's copy.
 * @param record undefined if the key is missing or malformed
 */
export function decideSettings (
  record: SettingsRecord | undefined, copy: SettingsVersion | undefined
): SettingsDecision {
  if (record === undefined) {
    // A new member has an empty copy if its cluster has never had any settings.
    const hasSeenSettings = copy !== undefined && (copy.revision > 0 || Object.keys(copy.settings).length > 0)
    return hasSeenSettings ? { kind: 'lost', version: copy } : { kind: 'unset' }
  }
  const { isRepaired, ...version } = record
  // An operator's record always wins, because `etcdutl snapshot restore` can lower the revision of the same cluster.
  const isOutdated = isRepaired && copy !== undefined && copy.revision > record.revision
  return isOutdated ? { kind: 'lost', version: copy } : { kind: 'stored', version }
}
