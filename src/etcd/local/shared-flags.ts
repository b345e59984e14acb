/** Completes the shared flags that etcd exposes with those of a member that runs on this host. */
import type { EtcdSettings } from '../../admission/ports.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { Settings } from '../../config/settings.ts'
import { isPending } from '../../lib/etcd.ts'
import { createMemo } from '../../lib/memo.ts'
import { fillUnknownFlags } from '../probe/member-settings.ts'
import { readLocalSettingsAsServer } from './processes.ts'

/** Keeps the scans of this host's processes independent of the number of joiners. */
const CACHE_TTL_MS = 5_000

export type SettingsCompleter = (exposed: EtcdSettings, view: ClusterView | undefined) => Promise<EtcdSettings>

/** Creates a function that takes the unknown flags from a local voter, if it may read one. That never rejects. */
export function createSettingsCompleter (): SettingsCompleter {
  const memo = createMemo<Promise<Settings | undefined>>(CACHE_TTL_MS)
  return async (exposed, view) => {
    if (exposed.unknownFlags.length === 0 || view === undefined) return exposed
    const local = await memo(async () => readLocalVoter(view))
    return local === undefined ? exposed : fillUnknownFlags(exposed, local)
  }
}

async function readLocalVoter ({ members }: ClusterView): Promise<Settings | undefined> {
  const voters = members.filter(member => !isPending(member))
  // Flags that cannot be read stay unknown, which the joiner reports.
  const local = await readLocalSettingsAsServer({ members: voters }).catch(() => undefined)
  return [...local?.values() ?? []][0]?.settings
}
