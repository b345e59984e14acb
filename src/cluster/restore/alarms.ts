import type { ClusterClient } from '../../etcd/client/cluster-client.ts'
import type { CallOptions, EtcdResult } from '../../lib/etcd.ts'

/** Restored data has the old members' alarms, which would block writes. etcd raises NOSPACE again if it applies. */
export async function disarmAlarms (client: ClusterClient, options: CallOptions): Promise<EtcdResult<unknown>> {
  const list = await client.unary('Maintenance.Alarm', { action: 'Get' }, options)
  if (!list.ok) return list
  for (const alarm of list.value.alarms) {
    const disarmed = await client.unary('Maintenance.Alarm', { ...alarm, action: 'Deactivate' }, options)
    if (!disarmed.ok) return disarmed
  }
  return list
}
