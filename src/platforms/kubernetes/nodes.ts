/** What `doctor` and `status` say about the Kubernetes nodes on which the members run. */
import { quorum, voters } from '../../admission/rules/quorum.ts'
import type { ClusterView } from '../../admission/rules/types.ts'
import type { UnratedFinding } from '../../api/status/findings.ts'
import { errorMessage } from '../../lib/errors.ts'
import type { Member } from '../../lib/etcd.ts'
import { ReleaseObjects } from './objects.ts'
import { formatKubectl, formatReplacePod, parseOrdinal, RECOVERY_HINT } from './pod.ts'
import type { Pod } from './pod.ts'

/** Where a voter's pod runs. */
export interface Placement {
  readonly name: string
  /** Undefined if that is unknown. */
  readonly node: string | undefined
}

/** Reads the nodes of the voters' pods, and applies {@link diagnosePlacement}. Never rejects. */
export async function checkPlacement (pod: Pod, view: ClusterView): Promise<UnratedFinding[]> {
  try {
    const objects = new ReleaseObjects(pod)
    const placements = await Promise.all(voters(view).map(async ({ name }) => {
      return { name, node: isPodName(pod, name) ? (await objects.readPod(name))?.spec?.nodeName : undefined }
    }))
    return diagnosePlacement(pod, placements)
  } catch (error) {
    return [{
      code: 'CheckIncomplete',
      message: `The pods' nodes were not checked: ${errorMessage(error)}.`,
      remediation: `To see them, run ${formatKubectl(pod, `get pods --selector ${pod.selector} --output wide`)}.`
    }]
  }
}

/** Reports each node whose failure would cost the quorum, in a cluster that could otherwise tolerate one. */
export function diagnosePlacement (pod: Pod, placements: readonly Placement[]): UnratedFinding[] {
  const failureTolerance = placements.length - quorum(placements.length)
  if (failureTolerance < 1) return []
  const nodes = new Set(placements.flatMap(({ node }) => node ?? []))
  return [...nodes].flatMap(node => {
    const names = placements.filter(placement => placement.node === node).map(({ name }) => name).sort()
    if (names.length <= failureTolerance) return []
    const name = names.at(-1) ?? ''
    return {
      code: 'VotersShareNode',
      message: `${names.join(', ')} run on the node ${node}, so the cluster loses quorum if that node fails.`,
      remediation: `Once a node without a member has room, run ${formatKubectl(pod, `delete pod/${name}`)}. If its ` +
        `volume ties it to ${node}, wait until all pods are ready, and ${formatReplacement(pod, name)}.`
    }
  })
}

/** Returns the remediation for a voter that does not respond, or undefined if it is not a pod of this release. */
export function adviseOnAbsentPod (pod: Pod, { stale }: ClusterView, { name }: Member): string | undefined {
  if (!isPodName(pod, name)) return undefined
  // Kubernetes replaces no pod of a StatefulSet until the kubelet confirms that it has stopped, or the node is deleted.
  const advice = `Run ${formatKubectl(pod, `describe pod/${name}`)} to see its node and its events. If that node is ` +
    'permanently lost, make sure that it is off, and run `kubectl delete node NODE`.'
  if (stale) return `${advice} ${RECOVERY_HINT}.`
  return `${advice} Only if the volume was lost with that node, also ${formatReplacement(pod, name)}.`
}

function formatReplacement (pod: Pod, name: string): string {
  return `run ${formatReplacePod({ ...pod, name })}, which deletes that pod's data and its backups`
}

/** Any other name is not safe to paste into a shell. */
function isPodName ({ statefulSet }: Pod, name: string): boolean {
  return parseOrdinal(name, statefulSet) !== undefined
}
