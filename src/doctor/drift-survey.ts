/** Collects the etcd flags that each member is running with, for `doctor` and `settings show`. */
import { displayName } from '../admission/rules/quorum.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import { readFlagReports } from '../admission/state/stored-settings.ts'
import { pickEtcdSettings, resolveSettings } from '../config/settings.ts'
import { createEtcdHttpClient } from '../etcd/probe/http-client.ts'
import { fetchSettings } from '../etcd/probe/member-settings.ts'
import { hexId } from '../lib/etcd.ts'
import { READ_TIMEOUT_MS } from '../lib/timeouts.ts'
import { readLocalSettings } from '../etcd/local/processes.ts'
import type { DoctorContext } from './context.ts'
import { diagnoseLostSettings, findDrift } from './drift.ts'
import type { Drift } from './drift.ts'

/**
 * Compares the members' flags with the cluster settings. The flags come from the members' own reports, from their
 * client ports, and from local processes. This may change the effective user, so it must not overlap with file reads.
 */
export async function readDrift ({ deps, credentials, node }: DoctorContext, view: ClusterView): Promise<Drift[]> {
  const isStandalone = node?.standalone === true
  // The members may be running with newer settings than this host knows, and must not be restarted out of them.
  if (diagnoseLostSettings(view.settingsSource, isStandalone).length > 0) return []
  const reports = await readFlagReports(deps.store, view.members.map(({ id }) => hexId(id)))
  const local = await readLocalSettings(view)
  const client = createEtcdHttpClient(credentials)
  try {
    const members = await Promise.all(view.members.map(async member => {
      // All k0s members advertise the same client URL. Only a Status response proves that the URL reaches this member.
      const exposed = member.status && await fetchSettings(client, member.clientUrls[0] ?? '', READ_TIMEOUT_MS)
      // A member that is down takes the current settings when it starts.
      const reported = reports.ok && member.alive ? reports.value.get(hexId(member.id)) : undefined
      const flags = pickEtcdSettings({ ...reported, ...local.get(member.id)?.settings, ...exposed?.flags })
      return { name: displayName(view, member), flags }
    }))
    return findDrift(resolveSettings(view.settings, isStandalone), isStandalone, members)
  } finally {
    client.close()
  }
}
