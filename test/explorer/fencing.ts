/** Models the wiring in src/member/fencing/, and `--rejoin`. */
import type { FenceNotice } from '../../src/member/api/fence-schemas.ts'
import {
  followNotices, latestPastMs, listIssueTimesMs, MIN_SERVING_MS, timeAfter
} from '../../src/member/fencing/rules.ts'
import type { QuorumHistory } from '../../src/member/fencing/rules.ts'
import { closeClaim, listNotices } from '../../src/platforms/kubernetes/rules.ts'
import type { Rules } from './rules.ts'
import {
  advanceTime, createMember, findNode, findTruth, hasMember, listPeers, listQuorumIds, listReachable, publish,
  readClock, signNotice, toName, toUrl, union
} from './world.ts'
import type { Member, Node, NodeWithMember, Notice, Step, Target, World } from './world.ts'

export function findMember (world: World, name: string): Member {
  return findNode(world, name).member!
}

export function describeNotice ({ clusterId, supersededBy }: FenceNotice): string {
  return `the notice that ${supersededBy} replaced ${clusterId}`
}

/** Returns the notices with which a node's server responds to a poll. A fenced one relays the notice that it obeys. */
export function reportNotices ({ member, command }: NodeWithMember): readonly FenceNotice[] {
  if (member.stage !== 'member' || command?.phase === 'staged') return []
  return member.fence === undefined ? member.published : [member.fence.notice]
}

// What servers do by themselves

/** Lists the steps that the servers can take. */
export function * listServerSteps (world: World, rules: Rules): Generator<Step> {
  for (const node of world.nodes.filter(hasMember)) {
    if (!node.isOn || node.member.stage !== 'member' || node.command?.phase === 'staged') continue
    if (node.member.fence !== undefined) {
      yield * enforceFence(world, rules, node, node.member.fence.notice)
      continue
    }
    for (const notice of listHeardNotices(world, node)) {
      if (notice.clusterId === node.member.clusterId) yield * enforceFence(world, rules, node, notice)
      else yield * fenceEarlierRestore(rules, node, notice)
    }
  }
}

/** Lists the notices that a server receives, or finds on the hosts of its voters and of its own notices' recipients. */
function listHeardNotices (world: World, node: NodeWithMember): FenceNotice[] {
  const { clusterId, voters, published } = node.member
  const heard = new Map<string, FenceNotice>()
  for (const other of listReachable(world, node)) {
    if (other === node) continue
    const isVoter = voters.includes(other.name)
    const isRecipient = published.some(({ recipients }) => recipients.includes(other.name))
    for (const notice of reportNotices(other)) {
      const isPolled = notice.clusterId === clusterId ? isVoter : isRecipient
      const isSent = other.member.fence === undefined && (notice as Notice).recipients.includes(node.name)
      if (isPolled || isSent) heard.set(notice.signature, notice)
    }
  }
  return [...heard.values()]
}

function observeQuorum ({ hasQuorum, isServing }: Node): QuorumHistory {
  const sinceLostMs = isServing ? MIN_SERVING_MS : 0
  return { quorum: hasQuorum ? 'present' : 'lost', sinceLostMs, observedForMs: sinceLostMs, etcdUptimeMs: sinceLostMs }
}

function readServedAtMs ({ clusterId, servedAtMs, published }: Member, nowMs: number): number {
  return latestPastMs([servedAtMs, ...listIssueTimesMs(clusterId, published)], nowMs)
}

/** Returns what a member learns from its voters, the senders of a notice, and the hosts that the notices name. */
export function pollPeers (
  world: World, node: NodeWithMember, notice: FenceNotice
): { readonly notices: FenceNotice[], readonly quorumIds: string[] } {
  const { clusterId, voters } = node.member
  const isSender = (other: NodeWithMember): boolean => node.member.fence === undefined &&
    reportNotices(other).some(({ signature }) => signature === notice.signature)
  const isPolled = (other: NodeWithMember): boolean =>
    voters.includes(other.name) || toUrl(other.name) === notice.peerUrl || isSender(other)
  const reachable = listReachable(world, node)
  const notices = followNotices(clusterId, [notice, ...reachable.filter(isPolled).flatMap(reportNotices)])
  const probed = reachable.filter(other => isPolled(other) || notices.some(each => each.peerUrl === toUrl(other.name)))
  return { notices, quorumIds: listQuorumIds(probed).filter(id => notices.some(each => each.supersededBy === id)) }
}

function * enforceFence (world: World, rules: Rules, node: NodeWithMember, notice: FenceNotice): Generator<Step> {
  const { name, member } = node
  const peers = listPeers(world, node)
  const nowMs = readClock(world, node)
  const servedAtMs = Math.max(...peers.map(peer => readServedAtMs(peer.member, nowMs)))
  const decision = rules.decideFence({
    clusterId: member.clusterId,
    fence: member.fence,
    ...pollPeers(world, node, notice),
    servedAtMs,
    service: rules.assessService(observeQuorum(node)),
    nowMs,
    isPeerServing: peers.some(peer => peer !== node && peer.isServing)
  })
  const change = (action: string, changes: Partial<Member>): Step => ({
    label: `${name} ${action} ${describeNotice(notice)}`,
    actor: 'server',
    apply: next => { Object.assign(findMember(next, name), changes) }
  })
  const isFenced = member.fence !== undefined
  if (decision.kind === 'stop' && !isFenced) {
    yield change('stops for', { fence: decision.fence })
  } else if (['run', 'report'].includes(decision.kind) && isFenced) {
    yield change('starts again, despite', { fence: undefined, servedAtMs })
  } else if (decision.kind === 'run' && servedAtMs > readServedAtMs(member, nowMs)) {
    yield change('saves a peer\'s service record, on receiving', { servedAtMs })
  }
}

function * fenceEarlierRestore (rules: Rules, node: NodeWithMember, other: FenceNotice): Generator<Step> {
  const { name, member: { clusterId, published } } = node
  if (!node.hasQuorum || node.command !== undefined) return
  const statement = rules.supersedeEarlierRestore(other, clusterId, published)
  if (statement === undefined) return
  const own = published.find(notice => notice.clusterId === other.clusterId)!
  const recipients = union([toName(other.peerUrl)], own.recipients)
  const notice = signNotice({ ...statement, recipients })
  yield {
    label: `${name} learns of an earlier restore, and publishes ${describeNotice(notice)}`,
    actor: 'server',
    apply: next => { publish(findMember(next, name), [notice]) }
  }
}

// What commands have in common

/** Returns the notices with which the cluster on a node supersedes others now. That counts as serving. */
export function issueNotices (world: World, node: Node, targets: readonly Target[]): Notice[] {
  const { clusterId: supersededBy, fence } = node.member!
  advanceTime(world)
  Object.assign(findTruth(world, supersededBy), { anyServedAtMs: world.nowMs, majorityServedAtMs: world.nowMs })
  const earlier = [...listNotices(world.claim)]
  if (fence !== undefined) earlier.push(fence.notice)
  const issuedAt = new Date(timeAfter(earlier, readClock(world, node))).toISOString()
  return targets.map(({ clusterId, peerUrls }) => {
    const recipients = union(peerUrls.map(toName))
    return signNotice({ clusterId, supersededBy, peerUrl: toUrl(node.name), issuedAt, recipients })
  })
}

/** Makes the claim name a cluster. Pods that are still empty say so again. */
export function chooseCluster (world: World, clusterId: string, notices: readonly Notice[]): void {
  world.claim = { ...closeClaim(world.claim, clusterId, notices), idlePods: [] }
}

/** Stops the members that a command can reach now. */
export function sendOrders (world: World, from: Node, notices: readonly Notice[]): void {
  for (const { name, member } of listReachable(world, from)) {
    const notice = notices.find(({ clusterId }) => clusterId === member.clusterId)
    if (notice?.recipients.includes(name) === true) fenceByCommand(member, notice)
  }
}

export function fenceByCommand (member: Member, notice: FenceNotice): void {
  member.fence = { notice, cause: 'command' }
}

/** Makes a node a voter of the cluster that has quorum on another. Any data that it had is set aside. */
export function joinCluster (world: World, name: string, serverName: string): void {
  const server = findMember(world, serverName)
  server.voters = union(server.voters, [name])
  Object.assign(findNode(world, name), { member: createMember(server), command: undefined, isRunning: true })
}

// Commands

/** Lists the ways in which an operator can add a host that runs no member to a cluster with quorum. */
export function * listRejoinCommands (world: World): Generator<Step> {
  for (const node of world.nodes) {
    if (node.isRunning || node.command !== undefined) continue
    const servers = listReachable(world, node).filter(server => server.hasQuorum)
    for (const clusterId of listQuorumIds(servers)) {
      const server = servers.find(({ member }) => member.clusterId === clusterId)!
      yield { label: `${node.name} rejoins ${clusterId}`, apply: next => { joinCluster(next, node.name, server.name) } }
    }
  }
}
