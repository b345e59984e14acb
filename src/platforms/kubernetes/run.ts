import { runNode } from '../../cluster/node/node.ts'
import { PEER_PORT } from '../../lib/etcd.ts'
import { serverMemberDir } from '../../member/state/discovery.ts'
import { openNodeLocks } from '../process/suspension.ts'
import { listClientFlags } from './client-port.ts'
import { createReporter } from './context.ts'
import type { PodContext, PodDeps } from './context.ts'
import { runPodLoop } from './loop.ts'
import { ReleaseObjects } from './objects.ts'
import { requestOffer } from './offer.ts'
import { podPlatform } from './platform.ts'
import { podUrl } from './pod.ts'
import { hasQuorum, readVoters, reconcile } from './reconcile.ts'

/** Runs the pod's node until `signal` aborts. */
export async function runPod (options: Pick<PodContext, 'pod' | 'flags' | 'logger' | 'signal'>): Promise<void> {
  const { pod, logger } = options
  const etcdFlags = [...listClientFlags(pod), ...options.flags.etcdFlags]
  const flags = { ...options.flags, name: pod.name, peerUrl: podUrl(pod, PEER_PORT), etcdFlags }
  const deps: PodDeps = { ...openNodeLocks(flags.dataDir), runNode, requestOffer, hasQuorum, readVoters, reconcile }
  const objects = new ReleaseObjects(pod)
  const report = createReporter(objects, logger, deps.clock)
  const memberDir = serverMemberDir(flags.dataDir)
  await runPodLoop({ ...options, platform: podPlatform(memberDir, pod), flags, objects, deps, report, memberDir })
}
