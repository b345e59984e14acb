/** Gathers the facts for the decisions in rollout-rules.ts, and applies them. */
import { isAccessDenied } from '../../lib/kubernetes.ts'
import type { PodContext } from './context.ts'
import { formatKubectl, parseOrdinal } from './pod.ts'
import type { Pod } from './pod.ts'
import { leaveIfSurplus } from './reconcile.ts'
import { decideStop, selectPodsToReplace } from './rollout-rules.ts'
import type { StopDecision, TerminationFacts } from './rollout-rules.ts'

const POLL_INTERVAL_MS = 1_000
const MINUTE_MS = 60_000

type KubernetesFacts = Pick<TerminationFacts, 'rollout' | 'pods'>

/**
 * Does what must precede the stop of a pod's member, once Kubernetes has told the pod to stop.
 * @throws PodError if the Kubernetes API is unavailable at first. The caller then stops without a delay.
 */
export async function prepareStop (
  context: PodContext, { runsMember }: { readonly runsMember: boolean }
): Promise<void> {
  const startMs = context.deps.clock.now()
  const hasLeft = await leaveIfSurplus(context)
  if (runsMember && !hasLeft) await waitUntilSpared(context, startMs)
}

/** Waits for as long as {@link decideStop} says, or until the context's signal aborts. */
async function waitUntilSpared (context: PodContext, startMs: number): Promise<void> {
  const { pod, deps, logger, report, signal } = context
  const { clock } = deps
  let lastQuorumMs = clock.now()
  let deniedSinceMs: number | undefined
  let wasDelayed = false
  let known = await readKubernetesFacts(context)
  const decide = (voters: TerminationFacts['voters']): StopDecision => {
    const nowMs = clock.now()
    const durations = { elapsedMs: nowMs - startMs, withoutQuorumMs: nowMs - lastQuorumMs }
    const deniedForMs = nowMs - (deniedSinceMs ?? nowMs)
    return decideStop({ ...known, ...durations, deniedForMs, pod, voters, wasDelayed })
  }
  // Most stops are not a rollout's, and must not wait for a probe of the voters.
  if (decide(undefined).kind === 'stop') return

  while (!signal.aborted) {
    const voters = await deps.readVoters(context)
    if (voters !== undefined) lastQuorumMs = clock.now()
    const decision = decide(voters)
    if (decision.kind === 'stop') {
      if (wasDelayed) logger.info({ event: 'rollout-resumed', cause: decision.cause }, 'stopping the member')
      return
    }
    if (decision.kind === 'delay') {
      wasDelayed = true
      if (decision.waitsFor.length > 0) report('RolloutWaiting', describeDelay(pod, decision))
    }
    await clock.sleep(POLL_INTERVAL_MS, signal)
    try {
      known = await readKubernetesFacts(context)
      deniedSinceMs = undefined
    } catch (error) {
      // An outage of the API is no reason to give up the quorum.
      deniedSinceMs = isAccessDenied(error) ? deniedSinceMs ?? clock.now() : undefined
    }
  }
}

async function readKubernetesFacts ({ pod, objects }: PodContext): Promise<KubernetesFacts> {
  const rollout = await objects.isNamespaceTerminating() ? undefined : await objects.readRollout()
  const ownOrdinal = parseOrdinal(pod.name, pod.statefulSet) ?? 0
  return { rollout, pods: await objects.readPods(Math.max(rollout?.replicas ?? 0, ownOrdinal + 1)) }
}

function describeDelay (pod: Pod, { waitsFor, remainingMs }: Extract<StopDecision, { kind: 'delay' }>): string {
  const [first = ''] = waitsFor
  return `the quorum needs this member, so this pod waits for ${waitsFor.join(', ')}. It keeps serving for up to ` +
    `${Math.ceil(remainingMs / MINUTE_MS)} more minutes, and then stops regardless. Find the cause with ` +
    `${formatKubectl(pod, `events --for pod/${first}`)}. If that pod needs the new template, delete it. ` +
    `To stop this pod now, run ${formatKubectl(pod, `delete pod/${pod.name} --now`)}`
}

/**
 * Deletes the pods that {@link selectPodsToReplace} selects. If a response is lost, the next call reads them again.
 * @throws PodError with the code `KubernetesUnavailable`
 */
export async function replaceBlockingPods (
  { pod, objects, logger }: PodContext, { isStuck }: { readonly isStuck: boolean }
): Promise<void> {
  const rollout = await objects.readRollout()
  if (rollout === undefined || rollout.isComplete) return
  const pods = await objects.readPods(rollout.replicas)
  for (const blocking of selectPodsToReplace({ pod, rollout, pods, isStuck })) {
    if (!await objects.deletePod(blocking)) continue
    logger.info({ event: 'pod-replaced', node: blocking.name }, 'deleted a pod that is down, to update it first')
  }
}
