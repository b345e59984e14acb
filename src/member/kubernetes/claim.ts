/**
 * The claim, which decides whether a pod without data may bootstrap a cluster. These functions perform no I/O.
 *
 * The first empty pod creates the claim, and names its volume in it. That volume is bootstrapped only after every pod
 * has stated in the claim that its own volume is empty, so a pod that is down or unreachable prevents a bootstrap. The
 * founder closes the claim before it serves a client, and the members of an existing cluster close it too.
 */
import type { FenceNotice } from '../../api/schemas.ts'
import { HEX_ID, jsonParser, TEXT, TEXTS } from '../../lib/json.ts'
import { FENCE_NOTICE } from '../fencing/client.ts'
import { formatKubectl, listPodNames } from './pod.ts'
import type { Pod } from './pod.ts'

export type Claim = OpenClaim | ClosedClaim

/** No client has been served yet. */
export interface OpenClaim {
  readonly founder: string
  /** The random ID of the founder's volume. */
  readonly volumeId: string
  /** The pods that have found their volume empty. */
  readonly emptyPods: readonly string[]
  readonly clusterId?: never
}

/** From now on, pods can only join. */
export interface ClosedClaim {
  readonly clusterId: string
  /** Added by each restore, for the members of the clusters that it supersedes. */
  readonly notices?: readonly FenceNotice[]
}

/** Parses a claim. Returns undefined if it is malformed. */
export const parseClaim: (text: string) => Claim | undefined = jsonParser({
  anyOf: [{
    type: 'object',
    properties: { clusterId: HEX_ID, notices: { type: 'array', items: FENCE_NOTICE } },
    required: ['clusterId']
  }, {
    type: 'object',
    properties: { founder: TEXT, volumeId: TEXT, emptyPods: TEXTS },
    required: ['founder', 'volumeId', 'emptyPods'],
    additionalProperties: false
  }]
})

/** What a pod without data knows while the claim is missing or open. */
export interface BootstrapFacts {
  readonly claim: OpenClaim | undefined
  readonly volumeId: string
  readonly replicas: number
  /** False if the chart's `bootstrap` value is. */
  readonly isAllowed: boolean
  /** Describes a trace of an earlier cluster, if there is one. */
  readonly trace: string | undefined
}

export type BootstrapStep =
  | { readonly kind: 'bootstrap' }
  /** Write this claim, and decide again. */
  | { readonly kind: 'write', readonly claim: OpenClaim }
  | { readonly kind: 'wait', readonly reason: string, readonly message: string }

/** Decides what a pod without data does next. */
export function decideBootstrap (pod: Pod, facts: BootstrapFacts): BootstrapStep {
  const { claim, volumeId, replicas, isAllowed, trace } = facts
  const wait = (reason: string, message: string): BootstrapStep => ({ kind: 'wait', reason, message })
  const restore = `restore a backup with ${formatKubectl(pod, `exec -i ${pod.name} -- lockkeeper restore --yes -`)}`
  if (!isAllowed) {
    return wait('BootstrapDisabled', `bootstrapping is disabled. Start a pod that has data, or ${restore}`)
  }
  if (trace !== undefined) {
    return wait('PreviousClusterFound', `refusing to bootstrap: ${trace}. Start a pod that has data. If all data is ` +
      `lost, ${restore}, or uninstall the release and delete its volumes`)
  }
  const names = listPodNames(pod, replicas)
  if (!names.includes(pod.name)) return wait('ScaledDown', 'the StatefulSet no longer includes this pod')
  const emptyPods = [...new Set([...claim?.emptyPods ?? [], pod.name])]
  // Taking over from a volume that is gone is safe: if it returns, it cannot close the claim, and so never serves.
  const isVacant = claim === undefined || !names.includes(claim.founder) ||
    (claim.founder === pod.name && claim.volumeId !== volumeId)
  if (isVacant) return { kind: 'write', claim: { founder: pod.name, volumeId, emptyPods } }
  if (!claim.emptyPods.includes(pod.name)) return { kind: 'write', claim: { ...claim, emptyPods } }
  const silent = names.filter(name => !emptyPods.includes(name))
  if (silent.length > 0) {
    return wait('WaitingForPods', `cannot bootstrap yet: ${silent.join(', ')} may have data from an earlier cluster. ` +
      'Every pod must start first. If one stays down, check its events')
  }
  if (claim.volumeId === volumeId) return { kind: 'bootstrap' }
  return wait('WaitingForFounder', `${claim.founder} is bootstrapping the cluster. If this persists, check its log`)
}
