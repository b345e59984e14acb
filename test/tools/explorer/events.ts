/** What can happen to the nodes, and what they do in response. */
import { closeClaim } from '../../../src/platforms/kubernetes/rules.ts'
import { listRejoinCommands, listServerSteps } from './fencing.ts'
import { listPodSteps, renewPodUid, renewVolumeId } from './pods.ts'
import { listRerunCommands, listRestoreCommands, listRestoreSteps, RESTORE_MODES } from './restore.ts'
import type { RestoreMode } from './restore.ts'
import {
  listAbandonCommands, listCompletionSteps, listFinishCommands, listFollowCommands, listStartCommands
} from './rotation.ts'
import type { Rules } from './rules.ts'
import { listFenceCommands, listUnfenceCommands } from './stop.ts'
import { copyOriginal, mount, ORIGINAL_ID, readContents } from './volumes.ts'
import { findNode, hasMember, SKEW_MS, takeStep } from './world.ts'
import type { Node, Step, World } from './world.ts'

/** The times at which a restore that waits for a rival decides again. */
const RESTORE_WAITS_MS = [10_000, 60_000]
const MAX_STEPS_TO_SETTLE = 100
const BOGUS_CLUSTER_ID = 'X'

/** Lists what the software can do by itself. A world without any such step is settled. */
export function listAutomaticSteps (world: World, rules: Rules): Step[] {
  const steps = [...listServerSteps(world, rules), ...listRestoreSteps(world, rules, 0)]
  if (world.platform === 'pods') steps.push(...listPodSteps(world, rules))
  else steps.push(...listCompletionSteps(world, rules))
  // A timeout expires only after everything that is quicker.
  for (const waitedMs of RESTORE_WAITS_MS) {
    if (steps.length === 0) steps.push(...listRestoreSteps(world, rules, waitedMs))
  }
  return steps
}

/** Takes automatic steps in one fixed order. Returns undefined if they do not end. */
export function settle (start: World, rules: Rules): World | undefined {
  let world = start
  for (let count = 0; count < MAX_STEPS_TO_SETTLE; count++) {
    const [step] = listAutomaticSteps(world, rules)
    if (step === undefined) return world
    world = takeStep(world, step)
  }
  return undefined
}

/** Narrows the events, mostly because the voters are interchangeable. Each defaults to all possibilities. */
export interface Choices {
  readonly restoreOn?: readonly string[]
  /** The hosts on which a rotation can begin. */
  readonly rotateOn?: readonly string[]
  readonly restoreModes?: readonly RestoreMode[]
  /** The groups of nodes that a partition or an outage of the API can cut off. By default, each single node. */
  readonly groups?: ReadonlyArray<readonly string[]> | undefined
}

type ListEvents = (world: World, rules: Rules, choices: Choices) => Iterable<Step>

/** The events for which a scope can have a budget. */
export const EVENTS = {
  powerOff: world => forEachNode(world, node => node.isOn, 'loses power', (_, node) => { powerOff(node) }),
  restart: world => forEachNode(world, node => node.isOn, 'restarts', restart),
  powerCut: () => [{
    label: 'the whole site loses power, and every node boots',
    apply: next => { for (const node of next.nodes) boot(node) }
  }],
  partition: (world, _, choices) => listGroups(world, choices).map(group => ({
    label: `a partition cuts off ${group.join(' and ')}`,
    apply: next => { for (const node of next.nodes) node.isIsolated = group.includes(node.name) }
  })),
  apiOutage: (world, _, choices) => listGroups(world, choices).map(group => ({
    label: `the Kubernetes API is lost to ${group.join(' and ')}`,
    apply: next => { for (const node of next.nodes) node.reachesApi = !group.includes(node.name) }
  })),
  wrongClock: world => [
    ...forEachNode(world, node => node.skewMs <= 0, 'has its clock set ahead', (_, node) => { node.skewMs += SKEW_MS }),
    ...forEachNode(world, node => node.skewMs >= 0, 'has its clock set back', (_, node) => { node.skewMs -= SKEW_MS })
  ],
  loseDisk: world => forEachNode(world, node => node.isOn, 'loses its disk', (next, node) => {
    replaceDisk(next, node, undefined)
  }),
  snapshot: () => [{
    label: 'every disk is snapshotted',
    apply: next => { for (const node of next.nodes) node.snapshot = node.member && { ...node.member } }
  }],
  rollBack: listRollbacks,
  copyVolumes: listCopies,
  swapVolumes: listSwaps,
  inheritVolumes: world => forEachOrAll(world, 'gets the volume of another chart', (next, node) => {
    replaceDisk(next, node, undefined)
    node.hasForeignData = true
  }),
  revertChart: () => [{
    label: 'the other chart runs again on its volumes, and is then replaced by this one',
    apply (next) {
      for (const node of next.nodes) {
        restart(next, node)
        if (node.hasForeignData && hasMember(node)) node.member.isOutdated = true
      }
    }
  }],
  backUp: world => forEachNode(world, node => node.hasQuorum, 'takes a backup', (next, { member }) => {
    const { clusterId, voters, published, trust } = member!
    next.backup = { clusterId, voters, published, trust }
  }),
  copyClaim: () => [{ label: 'a tool copies the claim', apply: next => { next.claimCopy = next.claim } }],
  resetClaim: listClaimResets,
  deleteSecret: () => [{ label: 'the join Secret is emptied', apply: next => { next.secretId = undefined } }],
  restore: (world, rules, { restoreOn, restoreModes = RESTORE_MODES }) => world.nodes
    .filter(({ name }) => restoreOn?.includes(name) ?? true)
    .flatMap(node => [...listRestoreCommands(world, rules, node, restoreModes)]),
  interrupt: world => forEachNode(world, node => node.command !== undefined, 'has its restore killed', (_, node) => {
    node.command = undefined
  }),
  failStart: world => forEachNode(world, node => node.command?.phase === 'staged', 'cannot start etcd', (_, node) => {
    Object.assign(node, { canStart: false, command: undefined })
  }),
  rerun: (world, rules, { restoreModes = RESTORE_MODES }) => listRerunCommands(world, rules, restoreModes),
  fence: listFenceCommands,
  unfence: (world, rules) => listUnfenceCommands(world, rules),
  rejoin: listRejoinCommands,
  startRotation: (world, rules, { rotateOn }) => listStartCommands(world, rules, rotateOn),
  followRotation: listFollowCommands,
  finishRotation: listFinishCommands,
  abandonRotation: listAbandonCommands
} satisfies Record<string, ListEvents>

export type EventKind = keyof typeof EVENTS

/** Lists the events that need no budget: a fault ends, or time passes. */
export function listFreeEvents (world: World, isSettled: boolean): Step[] {
  const steps = forEachNode(world, node => !node.isOn, 'boots', (_, node) => { boot(node) })
  if (world.nodes.some(node => node.isIsolated)) {
    steps.push({
      label: 'the partition heals',
      apply: next => { for (const node of next.nodes) node.isIsolated = false }
    })
  }
  if (world.nodes.some(node => !node.reachesApi)) {
    steps.push({ label: 'the API returns', apply: next => { for (const node of next.nodes) node.reachesApi = true } })
  }
  // Every automatic step takes less than a minute.
  if (isSettled && world.nodes.some(node => node.hasQuorum && !node.isServing)) steps.push(MINUTE)
  return steps
}

export const MINUTE: Step = {
  label: 'a minute passes',
  apply: next => { for (const node of next.nodes) node.isServing = node.hasQuorum }
}

function forEachNode (
  world: World, isEligible: (node: Node) => boolean, action: string, apply: (next: World, node: Node) => void
): Step[] {
  return world.nodes.filter(isEligible).map(({ name }) => {
    return { label: `${name} ${action}`, apply: next => { apply(next, findNode(next, name)) } }
  })
}

function forEachOrAll (world: World, action: string, apply: (next: World, node: Node) => void): Step[] {
  const applyToAll = (next: World): void => { for (const node of next.nodes) apply(next, node) }
  return [{ label: `every pod ${action}`, apply: applyToAll }, ...forEachNode(world, () => true, action, apply)]
}

function listGroups ({ nodes }: World, { groups }: Choices): ReadonlyArray<readonly string[]> {
  return groups ?? nodes.map(({ name }) => [name])
}

function powerOff (node: Node): void {
  Object.assign(node, { isOn: false, isRunning: false, isServing: false, command: undefined })
}

function boot (node: Node): void {
  powerOff(node)
  node.isOn = true
}

/** A pod is recreated. Its peers see a restart as an outage, however short. */
function restart (world: World, node: Node): void {
  boot(node)
  renewPodUid(world, node.name)
}

function replaceDisk (world: World, node: Node, contents: Node['snapshot']): void {
  restart(world, node)
  renewVolumeId(world, node.name)
  node.member = contents && { ...contents }
  node.misplaced = undefined
  node.hasForeignData = false
  world.hasLostData = true
}

function listRollbacks (world: World): Step[] {
  const rollBack = (next: World, node: Node): void => { replaceDisk(next, node, node.snapshot) }
  const steps = forEachNode(world, node => node.snapshot !== undefined, 'has its disk rolled back', rollBack)
  if (steps.length === 0) return []
  const all: Step = {
    label: 'every disk is rolled back',
    apply: next => { for (const node of next.nodes) rollBack(next, node) }
  }
  return [all, ...steps]
}

function listCopies (world: World): Step[] {
  const copy = (voterCount: number) => (next: World, node: Node): void => {
    replaceDisk(next, node, undefined)
    mount(node, copyOriginal(node.name, voterCount))
  }
  const wholeNamespace: Step = {
    label: 'another namespace is copied, with its volumes, its claim and its Secrets',
    apply (next) {
      for (const node of next.nodes) copy(3)(next, node)
      next.claim = closeClaim(undefined, ORIGINAL_ID, [])
      next.secretId = ORIGINAL_ID
    }
  }
  return [
    wholeNamespace,
    ...forEachOrAll(world, 'gets a copy of a volume from another namespace', copy(3)),
    ...forEachOrAll(world, 'gets a copy of a one-member cluster', copy(1))
  ]
}

function listSwaps ({ nodes }: World): Step[] {
  const pairs = nodes.flatMap((first, index) => nodes.slice(index + 1).map(second => [first, second] as const))
  return pairs.map(([first, second]) => ({
    label: `${first.name} and ${second.name} are bound to each other's volumes`,
    apply (next) {
      for (const [{ name }, former] of [[first, second], [second, first]] as const) {
        const node = findNode(next, name)
        replaceDisk(next, node, undefined)
        mount(node, readContents(former))
        node.hasForeignData = former.hasForeignData
      }
    }
  }))
}

function listClaimResets ({ claimCopy, nodes }: World): Step[] {
  const steps: Step[] = [{ label: 'the claim is deleted', apply: next => { next.claim = undefined } }]
  if (nodes.some(hasMember)) {
    const claim = closeClaim(undefined, BOGUS_CLUSTER_ID, [])
    steps.push({ label: 'the claim is overwritten with an unknown cluster ID', apply: next => { next.claim = claim } })
  }
  if (claimCopy !== undefined) {
    steps.push({ label: 'the copy of the claim is put back', apply: next => { next.claim = claimCopy } })
  }
  return steps
}
