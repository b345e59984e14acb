/** Runs an operation of admission, such as a turn, from a member's host and without a server. */
import type { AdmissionContext } from '../../admission/context.ts'
import { startViewCache } from '../../admission/view.ts'
import { filterSettings, toPolicy } from '../../config/settings.ts'
import { toAdmissionDeps, withEtcd } from '../../etcd/connect.ts'
import type { EtcdOptions } from '../../etcd/connect.ts'

/** Connects to etcd, and runs `work` with the policy of the cluster's settings. */
export async function withAdmission<T> (
  options: EtcdOptions, work: (context: AdmissionContext) => Promise<T>
): Promise<T> {
  return withEtcd(options, async etcd => {
    const deps = toAdmissionDeps(etcd)
    const views = startViewCache(deps)
    const policy: AdmissionContext['policy'] = () => toPolicy(filterSettings(views.latest()?.settings ?? {}))
    return work({ deps, views, policy, replicaId: 'command line' }).finally(views.close)
  })
}
