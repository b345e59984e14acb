/**
 * Decides how the pods take part in a rollout. These functions perform no I/O.
 *
 * With `podManagementPolicy: Parallel`, Kubernetes replaces the pods from the highest ordinal down, and waits only for
 * those that it has already replaced. It stops the next one even if that costs the quorum. So that pod keeps its member
 * running until the cluster can spare it. A lower pod that needs the new template in order to start would then never
 * get its turn, so it is replaced first.
 */
import { quorum } from '../../admission/rules/quorum.ts'
import { isSurplus, listPodNames } from './pod.ts'
import type { Pod } from './pod.ts'

/** The end of the grace period, which is left for the handover, and for etcd to drain up to three listeners. */
export const SHUTDOWN_MS = 30_000
/** Outlasts an election, and the removal of a member. */
export const MAX_WITHOUT_QUORUM_MS = 30_000
/** An API server that has just started may deny requests until it has loaded the roles. */
export const MAX_DENIED_MS = 15_000

/** What the StatefulSet says about its rollout. */
export interface Rollout {
  readonly replicas: number
  /** False until the controller has reported on the latest change. It deletes a pod before it does so. */
  readonly isObserved: boolean
  /** True if all pods have the latest template. */
  readonly isComplete: boolean
  /** The revision of the template that is rolled out. Undefined if the update strategy is `OnDelete`. */
  readonly revision: string | undefined
  /** The pods below this ordinal keep their template. */
  readonly partition: number
}

export interface PodState {
  readonly name: string
  readonly ordinal: number
  readonly uid: string
  readonly resourceVersion: string
  /** The revision of the template from which the pod was created. */
  readonly revision: string | undefined
  /** The kubelet's last report on the container, so it stays true while a node is unreachable. */
  readonly isRunning: boolean
  /** Whether the container has ever started. */
  readonly hasRun: boolean
  /** Whether its member has quorum, according to the readiness probe. */
  readonly isReady: boolean
  /** Undefined unless the pod is being deleted. */
  readonly gracePeriodMs: number | undefined
}

export interface Voter {
  /** The name of its pod. */
  readonly name: string
  /** Whether it has just proved that it applies new writes, and is connected to the others that stay. */
  readonly isUp: boolean
}

function isOutdated ({ revision, ordinal }: PodState, rollout: Rollout): boolean {
  return rollout.revision !== undefined && revision !== rollout.revision && ordinal >= rollout.partition
}

function isTerminating ({ gracePeriodMs }: PodState): boolean {
  return gracePeriodMs !== undefined
}

// A pod that is being stopped

export interface TerminationFacts {
  readonly pod: Pod
  /** Undefined once the deletion of the StatefulSet, or of its namespace, has begun. */
  readonly rollout: Rollout | undefined
  /** The pods that exist. Those that were scaled away may be missing, except for this one. */
  readonly pods: readonly PodState[]
  /** Undefined if this pod's member has no quorum, or does not respond. */
  readonly voters: readonly Voter[] | undefined
  /** How long `voters` has been undefined. */
  readonly withoutQuorumMs: number
  /** How long Kubernetes has been denying this pod's requests, as it does once the release is uninstalled. */
  readonly deniedForMs: number
  /** The time since the pod was told to stop. */
  readonly elapsedMs: number
  /** Whether an earlier decision was `delay`. A rollback makes the pod's template current, but it is still deleted. */
  readonly wasDelayed: boolean
}

export type StopDecision =
  | { readonly kind: 'stop', readonly cause: 'not-a-rollout' | 'spared' | 'no-quorum' | 'grace-period-over' }
  /** The StatefulSet's status is out of date. Decide again. */
  | { readonly kind: 'undecided' }
  /** Keep the member running, and decide again. `waitsFor` is empty if no other pod is known to be missing. */
  | { readonly kind: 'delay', readonly waitsFor: readonly string[], readonly remainingMs: number }

/** Decides whether a pod that has been told to stop does so now. Only a rollout or a scale-down is delayed. */
export function decideStop (facts: TerminationFacts): StopDecision {
  const { pod, rollout, pods, voters, withoutQuorumMs, deniedForMs, elapsedMs, wasDelayed } = facts
  const self = pods.find(({ uid }) => uid === pod.uid)
  const isClusterStopping = rollout === undefined || rollout.replicas === 0 || deniedForMs >= MAX_DENIED_MS
  // Without a grace period, the node is shutting down, or the pod was deleted by force.
  if (isClusterStopping || self?.gracePeriodMs === undefined) return { kind: 'stop', cause: 'not-a-rollout' }
  const remainingMs = self.gracePeriodMs - SHUTDOWN_MS - elapsedMs
  if (remainingMs <= 0) return { kind: 'stop', cause: 'grace-period-over' }
  // There is no quorum to protect, and the rollout may be what repairs it.
  if (withoutQuorumMs >= MAX_WITHOUT_QUORUM_MS) return { kind: 'stop', cause: 'no-quorum' }
  const isScaledAway = isSurplus(pod, pod.name, rollout.replicas)
  const mayDelay = wasDelayed || isScaledAway || isOutdated(self, rollout)
  if (!mayDelay) return rollout.isObserved ? { kind: 'stop', cause: 'not-a-rollout' } : { kind: 'undecided' }
  if (voters === undefined) return { kind: 'delay', waitsFor: [], remainingMs }

  const staying = voters.filter(voter => voter.isUp && staysAfter(self, voter, facts, rollout)).map(({ name }) => name)
  const expected = new Set([...listPodNames(pod, rollout.replicas), ...voters.map(({ name }) => name)])
  const waitsFor = [...expected].filter(name => name !== self.name && !staying.includes(name))
  // With fewer than three voters, every restart interrupts the cluster. Only a removal is worth waiting for.
  const isUnavoidable = waitsFor.length === 0 && !isScaledAway
  if (staying.length >= quorum(voters.length) || isUnavoidable) return { kind: 'stop', cause: 'spared' }
  return { kind: 'delay', waitsFor, remainingMs }
}

/** Reports whether another voter's pod keeps running after this one has stopped. */
function staysAfter (self: PodState, voter: Voter, { pods }: TerminationFacts, rollout: Rollout): boolean {
  const other = pods.find(({ name }) => name === voter.name)
  if (other === undefined || other === self) return false
  if (!isTerminating(other)) return true
  // Two terminating pods must not wait for each other, so the higher one goes first, unless both are scaled away.
  return other.ordinal < Math.min(self.ordinal, rollout.replicas)
}

// Pods that block a rollout

export interface ReplacementFacts {
  readonly pod: Pod
  readonly rollout: Rollout
  readonly pods: readonly PodState[]
  /** Whether this pod has never had a working member, and has repeatedly failed to start one. */
  readonly isStuck: boolean
}

/**
 * Selects the pods to delete, so that they get the new template ahead of their turn. This stops no member: their
 * container is not running, or they are this pod, and it is stuck.
 */
export function selectPodsToReplace ({ pod, rollout, pods, isStuck }: ReplacementFacts): PodState[] {
  if (!rollout.isObserved) return []
  // Require a ready pod. A container that is merely running may be waiting for a Secret that does not exist.
  const doesNewTemplateWork = pods.some(({ revision, isReady }) => revision === rollout.revision && isReady)

  function shouldReplace ({ uid, revision, isRunning }: PodState): boolean {
    if (uid === pod.uid) return isStuck
    if (isRunning) return false
    // If the pod's template has run before, the pod may recover by itself. A broken new template would prevent that.
    const mayReturn = pods.some(other => other.revision === revision && other.hasRun)
    return doesNewTemplateWork || !mayReturn
  }
  return pods.filter(other => isOutdated(other, rollout) && !isTerminating(other) && shouldReplace(other))
}
