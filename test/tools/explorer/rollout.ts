/**
 * Explores rollouts: the production rules of the pods, against a model of the StatefulSet controller with
 * `podManagementPolicy: Parallel` (`updateStatefulSet` in Kubernetes 1.34). A grace period never ends in the model.
 */
import { quorum } from '../../../src/admission/rules/quorum.ts'
import {
  decideStop, MAX_WITHOUT_QUORUM_MS, selectPodsToReplace
} from '../../../src/platforms/kubernetes/rollout-rules.ts'
import type { PodState, Rollout } from '../../../src/platforms/kubernetes/rollout-rules.ts'
import { describePod } from '../../support/pod.ts'

export const KEEPS_QUORUM = 'a rollout stops no member that a quorum of three or more voters needs'
export const STOPS_NO_MEMBER = 'a pod deletes only pods that run no member'
export const SPARES_WORKING_PODS = 'a pod does not trade a template that has run a member for one that cannot'
export const COMPLETES = 'once every node is back, a template that works reaches every pod'

export const PRODUCTION_RULES = { decideStop, selectPodsToReplace }
export type RolloutRules = typeof PRODUCTION_RULES

const GRACE_PERIOD_MS = 1_800_000
/** With `mistyped`, the container never runs. With `idle` it does, but never starts a member. */
const BROKEN_REVISIONS = ['mistyped', 'idle']
const REVISIONS = ['old', 'new', ...BROKEN_REVISIONS]

interface ModelPod {
  revision: string
  isRunning: boolean
  hasRun: boolean
  isTerminating: boolean
  wasDelayed: boolean
}

interface World {
  replicas: number
  revision: string
  /** By ordinal. Null if the pod does not exist. */
  pods: Array<ModelPod | null>
  voters: number[]
  /** The ordinal of the pod that cannot start for now, whatever its template. */
  away: number | null
  upgradesLeft: number
  outagesLeft: number
}

export interface RolloutScope {
  /** The first is the initial number. */
  readonly replicas: readonly [number, ...number[]]
  readonly upgrades: number
  readonly outages: number
}

interface Step {
  readonly label: string
  readonly apply: (next: World) => void
  /** The promise that this step breaks, if any. */
  readonly breaks?: string | undefined
}

const toName = (ordinal: number): string => `etcd-${ordinal}`

function createPod (revision: string, isRunning = false): ModelPod {
  return { revision, isRunning, hasRun: isRunning, isTerminating: false, wasDelayed: false }
}

function runsMember (pod: ModelPod | null | undefined): boolean {
  return pod?.isRunning === true && pod.revision !== 'idle'
}

function isReady (world: World, ordinal: number): boolean {
  return runsMember(world.pods[ordinal]) && world.voters.includes(ordinal) && hasQuorum(world)
}

function hasQuorum ({ pods, voters }: World, without?: number): boolean {
  const running = voters.filter(ordinal => ordinal !== without && runsMember(pods[ordinal]))
  return running.length >= quorum(voters.length)
}

function observe (world: World): { rollout: Rollout, pods: PodState[] } {
  const { replicas, revision, pods } = world
  const states = pods.flatMap((pod, ordinal) => {
    if (pod === null) return []
    const { name, uid } = describePod(toName(ordinal))
    const gracePeriodMs = pod.isTerminating ? GRACE_PERIOD_MS : undefined
    return [{ ...pod, name, uid, ordinal, resourceVersion: '', isReady: isReady(world, ordinal), gracePeriodMs }]
  })
  return { rollout: { replicas, revision, partition: 0, isObserved: true, isComplete: false }, pods: states }
}

/** Returns the pod that the controller deletes for its template, if it does not wait for a higher one. */
function findRolloutTarget (world: World): number | undefined {
  for (let ordinal = world.replicas - 1; ordinal >= 0; ordinal--) {
    const pod = world.pods[ordinal] ?? null
    if (pod === null || pod.isTerminating) return undefined
    if (pod.revision !== world.revision) return ordinal
    if (!isReady(world, ordinal)) return undefined
  }
  return undefined
}

/** In one pass, the controller creates the missing pods, deletes the surplus ones, and updates one more. */
function listControllerSteps (world: World): Step[] {
  const target = findRolloutTarget(world)
  const pods = world.pods.map((pod, ordinal) => {
    if (pod === null) return ordinal < world.replicas ? createPod(world.revision) : null
    return ordinal >= world.replicas || ordinal === target ? { ...pod, isTerminating: true } : pod
  })
  if (JSON.stringify(pods) === JSON.stringify(world.pods)) return []
  return [{ label: 'the controller creates and deletes pods', apply: next => { next.pods = structuredClone(pods) } }]
}

function listKubeletSteps (world: World, pod: ModelPod, ordinal: number): Step[] {
  const name = toName(ordinal)
  if (pod.isTerminating) return [{ label: `${name} is gone`, apply: next => { next.pods[ordinal] = null } }]
  if (pod.revision === 'mistyped' || world.away === ordinal) return []
  return [{ label: `${name} starts`, apply: next => { next.pods[ordinal] = createPod(pod.revision, true) } }]
}

/** A pod that is scaled away leaves, or is removed by the others, as soon as that keeps the quorum. */
function listMembershipSteps (world: World): Step[] {
  if (!hasQuorum(world)) return []
  return world.pods.flatMap((pod, ordinal): Step[] => {
    const others = world.voters.filter(voter => voter !== ordinal)
    const isVoter = world.voters.includes(ordinal)
    if (isVoter && ordinal >= world.replicas && hasQuorum({ ...world, voters: others })) {
      return [{ label: `${toName(ordinal)} is removed`, apply: next => { next.voters = others } }]
    }
    if (isVoter || ordinal >= world.replicas || !runsMember(pod) || pod?.isTerminating === true) return []
    return [{ label: `${toName(ordinal)} joins`, apply: next => { next.voters = [...others, ordinal].sort() } }]
  })
}

function listStopSteps (world: World, pod: ModelPod, ordinal: number, rules: RolloutRules): Step[] {
  const name = toName(ordinal)
  const isServing = isReady(world, ordinal)
  const voters = world.voters.map(voter => ({ name: toName(voter), isUp: runsMember(world.pods[voter]) }))
  const decision = rules.decideStop({
    deniedForMs: 0,
    ...observe(world),
    pod: describePod(name),
    voters: isServing ? voters : undefined,
    withoutQuorumMs: isServing ? 0 : MAX_WITHOUT_QUORUM_MS,
    elapsedMs: 0,
    wasDelayed: pod.wasDelayed
  })
  if (decision.kind !== 'stop') {
    return pod.wasDelayed ? [] : [{ label: `${name} delays`, apply: next => { next.pods[ordinal]!.wasDelayed = true } }]
  }
  const costsQuorum = isServing && world.voters.length >= 3 && !hasQuorum(world, ordinal)
  const breaks = costsQuorum ? KEEPS_QUORUM : undefined
  return [{ label: `${name} stops`, breaks, apply: next => { next.pods[ordinal] = null } }]
}

function listReplacementSteps (world: World, ordinal: number, rules: RolloutRules): Step[] {
  const facts = { ...observe(world), pod: describePod(toName(ordinal)), isStuck: !runsMember(world.pods[ordinal]) }
  function findBrokenPromise ({ ordinal, revision }: PodState): string | undefined {
    if (runsMember(world.pods[ordinal])) return STOPS_NO_MEMBER
    const hasRun = world.pods.some(other => other?.hasRun === true && other.revision === revision)
    const wasWorking = hasRun && revision !== 'idle'
    return wasWorking && BROKEN_REVISIONS.includes(world.revision) ? SPARES_WORKING_PODS : undefined
  }
  return rules.selectPodsToReplace(facts).map(other => ({
    label: `${toName(ordinal)} deletes ${other.name}`,
    breaks: findBrokenPromise(other),
    apply: next => { next.pods[other.ordinal]!.isTerminating = true }
  }))
}

function listAutomaticSteps (world: World, rules: RolloutRules): Step[] {
  const podSteps = world.pods.flatMap((pod, ordinal) => {
    if (pod === null) return []
    if (!pod.isRunning) return listKubeletSteps(world, pod, ordinal)
    const stopSteps = pod.isTerminating ? listStopSteps(world, pod, ordinal, rules) : []
    return [...stopSteps, ...listReplacementSteps(world, ordinal, rules)]
  })
  return [...listControllerSteps(world), ...listMembershipSteps(world), ...podSteps]
}

function listUpgrades (world: World, scope: RolloutScope): Step[] {
  // A pod decides within a second of its deletion, which is faster than an operator.
  const isDeciding = world.pods.some(pod => pod !== null && pod.isTerminating && pod.isRunning && !pod.wasDelayed)
  if (world.upgradesLeft === 0 || isDeciding) return []
  return REVISIONS.flatMap(revision => scope.replicas.map(replicas => ({
    label: `an operator applies the ${revision} template, with ${replicas} replicas`,
    apply: next => { Object.assign(next, { revision, replicas, upgradesLeft: world.upgradesLeft - 1 }) }
  })))
}

function listOutages (world: World): Step[] {
  const { away } = world
  if (away !== null) return [{ label: `${toName(away)} can start again`, apply: next => { next.away = null } }]
  if (world.outagesLeft === 0) return []
  const outagesLeft = world.outagesLeft - 1
  return world.pods.flatMap((pod, ordinal): Step[] => {
    if (pod === null) return []
    const fail = (label: string, remains: ModelPod | null): Step => ({
      label: `${toName(ordinal)} ${label}`,
      apply: next => {
        next.pods[ordinal] = remains
        Object.assign(next, { away: ordinal, outagesLeft })
      }
    })
    return [fail('crashes', { ...pod, isRunning: false }), fail('is evicted, and cannot be scheduled', null)]
  })
}

/** Checks a state in which the software has nothing left to do. */
function isStalled ({ replicas, revision, pods, voters, away }: World): boolean {
  // If the cluster was scaled down while it had no quorum, only raising `replicas` brings that back.
  const canHaveQuorum = voters.filter(ordinal => ordinal < replicas).length >= quorum(voters.length)
  if (BROKEN_REVISIONS.includes(revision) || away !== null || !canHaveQuorum) return false
  const isUpdated = (pod: ModelPod | null): boolean => pod?.revision === revision && pod.isRunning && !pod.isTerminating
  return !pods.every((pod, ordinal) => ordinal < replicas ? isUpdated(pod) : pod === null)
}

/**
 * Visits every state breadth first. Returns the shortest history that breaks each broken promise.
 * @param goal ends the exploration as soon as this promise is broken
 */
export function exploreRollouts (
  scope: RolloutScope, rules: RolloutRules = PRODUCTION_RULES, goal?: string
): { stateCount: number, broken: Map<string, string[]> } {
  const [replicas] = scope.replicas
  const ordinals = Array.from({ length: Math.max(...scope.replicas) }, (_, ordinal) => ordinal)
  const start: World = {
    replicas,
    revision: 'old',
    pods: ordinals.map(ordinal => ordinal < replicas ? createPod('old', true) : null),
    voters: ordinals.slice(0, replicas),
    away: null,
    upgradesLeft: scope.upgrades,
    outagesLeft: scope.outages
  }
  const broken = new Map<string, string[]>()
  const record = (promise: string, history: string[]): void => { broken.set(promise, broken.get(promise) ?? history) }
  // A Map's iterator also visits the entries that are added on the way.
  const histories = new Map<string, string[]>([[JSON.stringify(start), []]])
  for (const [key, history] of histories) {
    if (goal !== undefined && broken.has(goal)) break
    const world = JSON.parse(key) as World
    const automaticSteps = listAutomaticSteps(world, rules)
    if (automaticSteps.length === 0 && isStalled(world)) record(COMPLETES, history)
    for (const { label, apply, breaks } of [...automaticSteps, ...listUpgrades(world, scope), ...listOutages(world)]) {
      if (breaks !== undefined) record(breaks, [...history, label])
      const next = JSON.parse(key) as World
      apply(next)
      const nextKey = JSON.stringify(next)
      if (!histories.has(nextKey)) histories.set(nextKey, [...history, label])
    }
  }
  return { stateCount: histories.size, broken }
}
