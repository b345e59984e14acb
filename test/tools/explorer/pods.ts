/** Models a pod's loop in src/platforms/kubernetes/. A step reads and writes the claim at once: compare-and-swap. */
import type { Fence } from '../../../src/member/fencing/rules.ts'
import type { Claim, IdlePod } from '../../../src/platforms/kubernetes/claim.ts'
import { listIdlePods, listNotices } from '../../../src/platforms/kubernetes/rules.ts'
import type { NoticeFacts, ReleaseState, Volume } from '../../../src/platforms/kubernetes/rules.ts'
import { describeNotice, findMember, joinCluster } from './fencing.ts'
import type { Rules } from './rules.ts'
import { CURRENT_UID, toPod } from './volumes.ts'
import {
  addCluster, createMember, findNode, hasMember, listReachable, nextClusterId, publish, takeStep
} from './world.ts'
import type { Member, Node, NodeWithMember, Notice, Step, World } from './world.ts'

const FORMER_ID = 'former'

function toVolumeId (name: string): string {
  return `volume of ${name}`
}

/** Gives a pod a new UID. */
export function renewPodUid (world: World, name: string): void {
  editClaims(world, claim => {
    return { ...claim, idlePods: claim.idlePods.map(pod => pod.name === name ? { ...pod, uid: FORMER_ID } : pod) }
  })
}

/** Gives a pod's volume a new ID. */
export function renewVolumeId (world: World, name: string): void {
  editClaims(world, claim => {
    const namesVolume = claim.state === 'open' && claim.volumeId === toVolumeId(name)
    return namesVolume ? { ...claim, volumeId: FORMER_ID } : claim
  })
}

function editClaims (world: World, edit: (claim: Claim) => Claim): void {
  world.claim &&= edit(world.claim)
  world.claimCopy &&= edit(world.claimCopy)
}

/** Returns the statements in the claim that the pods made under their current UID. */
function listStatements ({ claim, nodes }: World): IdlePod[] {
  return listIdlePods(claim, new Map(nodes.map(({ name }) => [name, CURRENT_UID])))
}

/** Returns the names of the pods that state again that they are idle, after a restore has removed their statements. */
export function listRestatedIdle (world: World, rules: Rules): string[] {
  const withdrawn = { ...world, claim: world.claim && { ...world.claim, idlePods: [] } }
  return listStatements(world).map(({ name }) => name).filter(name => {
    const node = findNode(world, name)
    const step = node.isOn ? findStartStep(withdrawn, rules, node) : undefined
    return step !== undefined && listStatements(takeStep(withdrawn, step)).some(pod => pod.name === name)
  })
}

/** Lists the steps that the pods can take. */
export function * listPodSteps (world: World, rules: Rules): Generator<Step> {
  for (const node of world.nodes) {
    if (!node.isOn || node.command?.phase === 'staged') continue
    const step = hasMember(node) && node.isRunning
      ? findRunningStep(world, rules, node)
      : findClaimFenceStep(world, rules, node) ?? findStartStep(world, rules, node)
    if (step !== undefined) yield step
  }
}

function podStep ({ name }: Node, action: string, apply: (next: World, node: Node) => void): Step {
  return { label: `${name} ${action}`, actor: 'pod', apply: next => { apply(next, findNode(next, name)) } }
}

function writeClaim (node: Node, claim: Claim): Step {
  const state = claim.state === 'open' ? `open for ${claim.founder}` : `closed for ${claim.clusterId}`
  const idlePods = claim.idlePods.map(({ name }) => name).join(', ') || 'none'
  return podStep(node, `writes the claim (${state}; idle pods: ${idlePods})`, next => { next.claim = claim })
}

function obeyClaim (node: Node, fence: Fence): Step {
  const action = `reads ${describeNotice(fence.notice)} in the claim, and is fenced`
  return podStep(node, action, next => { findMember(next, node.name).fence = fence })
}

function readNoticeFacts ({ claim }: World, { clusterId, fence, published }: Member): NoticeFacts {
  return { clusterId, fence, published, claimed: listNotices(claim) }
}

function findRunningStep (world: World, rules: Rules, node: NodeWithMember): Step | undefined {
  const { name: podName, member, hasQuorum } = node
  if (!node.reachesApi) return undefined
  const facts = { ...readNoticeFacts(world, member), podName, claim: world.claim, hasQuorum }
  const decision = rules.decideRunningPod(facts)
  if (decision.kind === 'stop') return obeyClaim(node, decision.fence)
  if (decision.kind === 'write') return writeClaim(node, decision.claim)
  if (!hasQuorum || !rules.replacesToken(world.secretId, member.clusterId)) return undefined
  return podStep(node, `publishes the join token of ${member.clusterId}`, next => { next.secretId = member.clusterId })
}

function findClaimFenceStep (world: World, rules: Rules, node: Node): Step | undefined {
  if (!hasMember(node) || !node.reachesApi) return undefined
  const decision = rules.decideClaimFence(readNoticeFacts(world, node.member))
  if (decision.kind === 'keep') return undefined
  if (decision.kind === 'stop') return obeyClaim(node, decision.fence)
  return podStep(node, `reads ${describeNotice(decision.notice)} in the claim, and lifts its fence`, next => {
    const member = findMember(next, node.name)
    member.fence = undefined
    publish(member, [decision.notice as Notice])
  })
}

function readVolume (rules: Rules, node: Node): Volume {
  const { name, member, misplaced, hasForeignData } = node
  if (misplaced !== undefined) {
    const { peerUrl, member: { clusterId, voters } } = misplaced
    const isOwn = rules.isOwnMember(toPod(node), { peerUrl, hasPeers: voters.length > 1 })
    return isOwn ? { kind: 'member' } : { kind: 'misplaced', clusterId }
  }
  const volumeId = toVolumeId(name)
  if (member === undefined) return hasForeignData ? { kind: 'foreign' } : { kind: 'empty', volumeId }
  const { stage, clusterId, fence } = member
  if (stage === 'bootstrapped') return { kind: 'bootstrapped', volumeId, clusterId }
  if (fence !== undefined) return { kind: 'fenced', clusterId }
  if (stage === 'restored') return { kind: 'restored', clusterId }
  return member.isOutdated === true ? { kind: 'outdated' } : { kind: 'member' }
}

function readRelease (world: World, offeredId: string | undefined): ReleaseState {
  const { claim, nodes, secretId } = world
  return {
    claim,
    claimed: listNotices(claim),
    replicas: nodes.length,
    idlePods: listStatements(world),
    trace: secretId === undefined ? undefined : 'the join Secret is filled',
    offeredId
  }
}

function findStartStep (world: World, rules: Rules, node: Node): Step | undefined {
  const { name } = node
  const { secretId } = world
  const server = listReachable(world, node).find(({ hasQuorum, member }) => hasQuorum && member.clusterId === secretId)
  const decision = rules.decidePodStart({
    pod: toPod(node),
    volume: readVolume(rules, node),
    release: node.reachesApi ? readRelease(world, server?.member.clusterId) : undefined
  })
  switch (decision.kind) {
    case 'wait':
      return undefined
    case 'write':
      return writeClaim(node, decision.claim)
    case 'start':
      if (node.misplaced !== undefined) return startMisplaced(node)
      return podStep(node, `starts its member of ${node.member!.clusterId}`, (next, pod) => {
        findMember(next, name).stage = 'member'
        pod.isRunning = true
      })
    case 'bootstrap':
      return podStep(node, `bootstraps ${nextClusterId(world)}`, (next, pod) => {
        const clusterId = addCluster(next)
        pod.member = createMember({ clusterId, voters: [name], published: [], trust: 'old' }, 'bootstrapped')
      })
    case 'join':
      return podStep(node, `joins ${secretId!}`, next => { joinCluster(next, name, server!.name) })
    case 'replace':
      if (server === undefined) return setDataAside(node)
      return podStep(node, `sets its data aside, and joins ${secretId!}`, next => {
        joinCluster(next, name, server.name)
      })
    case 'discard':
      return setDataAside(node)
    case 'set-aside':
      return podStep(node, 'sets the member of another pod aside', (_, pod) => {
        pod.misplaced = undefined
        pod.hasForeignData = true
      })
  }
}

/** What that does to the original is not modeled, since it must never happen. */
function startMisplaced (node: Node): Step {
  const step = podStep(node, `starts the member of ${node.misplaced!.peerUrl}`, () => undefined)
  return { ...step, actsAsOriginal: true }
}

function setDataAside (node: Node): Step {
  return podStep(node, `sets its data of ${node.member!.clusterId} aside`, (_, pod) => {
    pod.member = undefined
    pod.command = undefined
  })
}
