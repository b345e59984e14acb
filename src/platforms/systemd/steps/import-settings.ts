/** Copies the etcd flags that joiners cannot read over the network into the cluster settings. */
import { selectCopy } from '../../../admission/rules/settings.ts'
import type { ClusterView } from '../../../admission/rules/types.ts'
import { updateSettings } from '../../../admission/state/stored-settings.ts'
import { applyStep } from '../../../cluster/plan/transaction.ts'
import type { Step } from '../../../cluster/plan/transaction.ts'
import { QUOTA_FLAG } from '../../../config/settings.ts'
import { withEtcd } from '../../../etcd/connect.ts'
import type { EtcdOptions } from '../../../etcd/connect.ts'
import { readLocalSettings } from '../../../etcd/local/processes.ts'
import { LockkeeperError } from '../../../lib/errors.ts'
import { hexId, memberId } from '../../../lib/etcd.ts'
import { describeInvoker } from '../../../lib/privileges.ts'
import { READ_TIMEOUT_MS } from '../../../lib/timeouts.ts'
import { readSettingsFile } from '../../../server/settings-file.ts'

/**
 * Plans to store the flags of a local member that etcd does not expose, because the service may not read other
 * processes. Existing settings are kept.
 * @param dataDir the server's data directory
 */
export async function importLocalSettings (view: ClusterView, etcd: EtcdOptions, dataDir: string): Promise<Step[]> {
  const members = [...(await readLocalSettings(view)).values()]
  const local = members.findLast(({ hasHiddenFlags }) => hasHiddenFlags) ?? members.at(-1)
  if (local === undefined) return []
  const { unknownFlags } = await withEtcd(etcd, async ({ prober }) => prober.readSettings(READ_TIMEOUT_MS))
  // A command line can look complete although the environment adds to it. The quota does not come from there.
  const isHidden = (name: string): boolean =>
    unknownFlags.includes(name) || (local.hasHiddenFlags && name !== QUOTA_FLAG)
  const copy = selectCopy(await readSettingsFile(dataDir), hexId(memberId(view.clusterId)))
  const existing = (view.settingsSource.version ?? copy)?.settings ?? {}
  const imported = Object.fromEntries(Object.entries(local.settings)
    .filter(([name]) => isHidden(name) && !(name in existing)))
  const assignments = Object.entries(imported).map(([name, value]) => `${name}=${value}`)
  if (assignments.length === 0) return []

  const update = async (change: Parameters<typeof updateSettings>[1]): Promise<void> => {
    const result = await withEtcd(etcd, async ({ store }) => updateSettings(store, change, copy, describeInvoker()))
    if (!result.ok) throw new LockkeeperError(result.failure.message, { code: 'EtcdUnavailable' })
  }
  const description = `store the local member's flags as cluster settings (${assignments.join(', ')})`
  return [applyStep(description, async transaction => {
    transaction.onRollback('remove those cluster settings', async () => update(current => {
      return Object.fromEntries(Object.entries(current).filter(([name, value]) => imported[name] !== value))
    }))
    await update(current => ({ ...imported, ...current }))
  })]
}
