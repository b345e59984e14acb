/** Selects the cluster that `lockkeeper serve` serves: attached, k0s, or that of the member on this host. */
import { parseEtcdAccess } from '../config/etcd-access.ts'
import { attachToK0s } from '../k0s/monitor.ts'
import { openMemberBackend } from '../member/node/backend.ts'
import { openAttachedBackend } from '../server/backend.ts'
import type { Backend } from '../server/backend.ts'
import type { Lifecycle } from '../server/context.ts'
import { checkPodVolume } from './current-pod.ts'
import { choosePlatform } from './platform.ts'

/** Opens the backend that the server's options describe. */
export async function openBackend (lifecycle: Lifecycle): Promise<Backend> {
  await checkPodVolume()
  const { flags } = lifecycle
  const access = parseEtcdAccess(flags)
  const backend = access === undefined
    ? await openMemberBackend(lifecycle, choosePlatform)
    : await openAttachedBackend(lifecycle, access)
  return flags.k0s === undefined ? backend : attachToK0s(backend, flags.k0s, flags)
}
