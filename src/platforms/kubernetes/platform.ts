/** A member in a pod of the Helm chart. The pod's main process retries by itself, so many remedies are to wait. */
import { PEER_PORT } from '../../lib/etcd.ts'
import { toPeerUrls } from '../../member/fencing/stop.ts'
import type { Orchestrator, Platform } from '../../member/platform.ts'
import type { Remedies } from '../../member/remedies.ts'
import { readSigningCa } from '../../member/state/certificates.ts'
import type { MemberDir } from '../../member/state/directory.ts'
import { readChildStart } from '../process/platform.ts'
import { adviseOnAbsentPod, checkPlacement } from './nodes.ts'
import { chooseCluster } from './notices.ts'
import { ReleaseObjects } from './objects.ts'
import { formatKubectl, formatReplacePod, listPodNames, listServiceNames, podUrl } from './pod.ts'
import type { Pod } from './pod.ts'
import { stopSuccessors, unfencePods } from './unfence.ts'

/** Returns the platform of a pod's member. */
export function podPlatform (memberDir: MemberDir, pod: Pod): Platform {
  const remedies = createRemedies(pod)
  return {
    memberDir,
    remedies,
    orchestrator: createOrchestrator(pod),
    readLastStart: async () => readChildStart(memberDir),
    async unfence (member, request) {
      const objects = new ReleaseObjects(pod)
      const caKey = (await readSigningCa(memberDir)).key
      const nodeUrls = await listPodUrls(pod, objects)
      const orders = await unfencePods(objects, { ...request, memberDir, member, caKey })
      if (orders.length === 0) return undefined
      const { hosts, isAssumedLost } = request
      const search = { member, nodeUrls, peerUrls: toPeerUrls(hosts), servers: [], isAssumedLost }
      const outcomes = await stopSuccessors(orders, search, remedies)
      return `${outcomes.join(' ')} Every pod of cluster ${member.clusterId} starts again by itself.`
    }
  }
}

function createOrchestrator (pod: Pod): Orchestrator {
  return {
    serviceNames: listServiceNames(pod),
    checkPlacement: async view => checkPlacement(pod, view),
    adviseOnAbsence: (view, voter) => adviseOnAbsentPod(pod, view, voter),
    async recordChoice (clusterId, issue) {
      const objects = new ReleaseObjects(pod)
      const peerUrls = await listPodUrls(pod, objects)
      return { atMs: await chooseCluster(objects, clusterId, async (_claim, atMs) => [issue(atMs)]), peerUrls }
    }
  }
}

async function listPodUrls (pod: Pod, objects: ReleaseObjects): Promise<string[]> {
  const { replicas } = await objects.countPods()
  return listPodNames(pod, replicas).map(name => podUrl(pod, PEER_PORT, name))
}

function createRemedies (pod: Pod): Remedies {
  const kubectl = (args: string): string => formatKubectl(pod, args)
  const readLog = `run ${kubectl(`logs ${pod.name}`)}`
  const awaitStart = 'wait for the pod to start etcd by itself'
  const awaitJoin = 'wait: this pod joins by itself as soon as a cluster has quorum, and ' +
    `${kubectl(`events --for pod/${pod.name}`)} says what it waits for`
  return {
    start: awaitStart,
    restart: awaitStart,
    readLog,
    startServer: `wait for the pod to start it by itself; to see why it cannot, ${readLog}`,
    checkSync: readLog,
    move: `run ${kubectl(`delete pod/${pod.name}`)}, since its name follows it to any address`,
    unfence: `run ${kubectl(`exec ${pod.name} -- lockkeeper member unfence`)}`,
    join: () => awaitJoin,
    useEtcd: version => `give the pod an image with etcd ${version}`,
    rejoin: () => awaitJoin,
    // Unlike on a host, nothing is kept, and nothing checks that the cluster has another copy.
    replace: () => `first check with ${kubectl(`get pods --selector ${pod.selector}`)} that another pod is ready. ` +
      `Only then run ${formatReplacePod(pod)}, which deletes this pod's data and its backups`,
    recoverQuorum: 'raise the replica count if you have lowered it, or see "Recover from lost quorum" in ' +
      'deploy/helm/docs/guide.md',
    restartMembers: `run ${kubectl(`rollout restart statefulset/${pod.statefulSet}`)}`,
    stopNodes: `let those pods reach the Kubernetes API, or run ${kubectl('delete pod POD')} for each`,
    addFencedNodes: 'wait: pods rejoin by themselves'
  }
}
