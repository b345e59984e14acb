/** Models the wiring in src/member/fencing/, and `--rejoin`. */
import type { FenceNotice } from '../../../src/member/api/fence-schemas.ts'
import {
  followNotices, latestPastMs, listIssueTimesMs, MIN_SERVING_MS, timeAfter
} from '../../../src/member/fencing/rules.ts'
import type { FenceDecision, QuorumHistory } from '../../../src/member/fencing/rules.ts'
import { closeClaim, listNotices } from '../../../src/platforms/kubernetes/rules.ts'
import { chooseSigning } from './authorities.ts'
import type { Rules } from './rules.ts'
import { canConnect, currentCa, isRotating } from './trust.ts'
import {
  advanceTime, createMember, findNode, findTruth, hasMember, isMajority, listConnected, listPeers, listQuorumIds,
  listReachable, publish, readClock, signNotice, toName, toUrl, union
} from './world.ts'
import type { KeyedTarget, Member, Node, NodeWithMember, Notice, Step, World } from './world.ts'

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

/** Reports whether a member's current CA has signed a notice. */
export function isAuthentic ({ trust }: Member, notice: FenceNotice): boolean {
  return (notice as Notice).signer === currentCa(trust)
}

/** Reports whether a node can verify, starting at another's peer port, that a majority of its cluster is running. */
export function verifiesQuorum (world: World, { member: { trust } }: NodeWithMember, other: NodeWithMember): boolean {
  return other.hasQuorum && canConnect(trust, other.member.trust) && isMajority(listConnected(world, other, trust))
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
      if (!isAuthentic(node.member, notice)) continue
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
  const polled = reachable.filter(isPolled).flatMap(reportNotices).filter(each => isAuthentic(node.member, each))
  const notices = followNotices(clusterId, [notice, ...polled])
  const probed = reachable.filter(other => isPolled(other) || notices.some(each => each.peerUrl === toUrl(other.name)))
  // A successor with a new CA cannot be verified, so the claim of the host that its notice names is enough.
  const isBelieved = ({ name }: Node): boolean =>
    notices.some(({ hasNewCa, peerUrl }) => hasNewCa === true && peerUrl === toUrl(name))
  const quorumIds = listQuorumIds(probed.filter(other => isBelieved(other) || verifiesQuorum(world, node, other)))
  return { notices, quorumIds: quorumIds.filter(id => notices.some(each => each.supersededBy === id)) }
}

/** Returns what a member decides on receiving a notice, and the latest service record that it has found. */
export function assessFence (
  world: World, rules: Rules, node: NodeWithMember, notice: FenceNotice
): { readonly decision: FenceDecision, readonly servedAtMs: number } {
  const { member } = node
  const peers = listPeers(world, node).filter(peer => rules.acceptsServiceRecord(member.trust, peer.member.trust))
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
  return { decision, servedAtMs }
}

function * enforceFence (world: World, rules: Rules, node: NodeWithMember, notice: FenceNotice): Generator<Step> {
  const { name, member } = node
  const { decision, servedAtMs } = assessFence(world, rules, node, notice)
  const change = (action: string, changes: Partial<Member>): Step => ({
    label: `${name} ${action} ${describeNotice(notice)}`,
    actor: 'server',
    apply: next => { Object.assign(findMember(next, name), changes) }
  })
  const isFenced = member.fence !== undefined
  if (decision.kind === 'stop' && !isFenced) {
    yield change('stops for', { fence: decision.fence })
  } else if (decision.kind === 'stop' && decision.fence.notice.signature !== notice.signature) {
    yield change('stays stopped for a later notice than', { fence: decision.fence })
  } else if (['run', 'report'].includes(decision.kind) && isFenced) {
    yield change('starts again, despite', { fence: undefined, servedAtMs })
  } else if (decision.kind === 'run' && servedAtMs > readServedAtMs(member, readClock(world, node))) {
    yield change('saves a peer\'s service record, on receiving', { servedAtMs })
  }
}

function * fenceEarlierRestore (rules: Rules, node: NodeWithMember, other: FenceNotice): Generator<Step> {
  const { name, member: { clusterId, published, trust } } = node
  if (!node.hasQuorum || node.command !== undefined) return
  const statement = rules.supersedeEarlierRestore(other, clusterId, published)
  if (statement === undefined) return
  const own = published.find(notice => notice.clusterId === other.clusterId)!
  const recipients = union([toName(other.peerUrl)], own.recipients)
  const ca = currentCa(trust)
  const notice = signNotice({ ...statement, ...chooseSigning(ca, ca), recipients })
  yield {
    label: `${name} learns of an earlier restore, and publishes ${describeNotice(notice)}`,
    actor: 'server',
    apply: next => { publish(findMember(next, name), [notice]) }
  }
}

// What commands have in common

/** Returns the notices with which the cluster on a node supersedes others now. That counts as serving. */
export function issueNotices (world: World, node: Node, targets: readonly KeyedTarget[]): Notice[] {
  const { clusterId: supersededBy, fence, trust } = node.member!
  advanceTime(world)
  Object.assign(findTruth(world, supersededBy), { anyServedAtMs: world.nowMs, majorityServedAtMs: world.nowMs })
  const earlier = [...listNotices(world.claim)]
  if (fence !== undefined) earlier.push(fence.notice)
  const issuedAt = new Date(timeAfter(earlier, readClock(world, node))).toISOString()
  return union(targets.map(({ clusterId }) => clusterId)).flatMap(clusterId => {
    const entries = targets.filter(target => target.clusterId === clusterId)
    const recipients = union(entries.flatMap(({ peerUrls }) => peerUrls.map(toName)))
    const statement = { clusterId, supersededBy, peerUrl: toUrl(node.name), issuedAt, recipients }
    const signers = new Set(entries.map(({ signer }) => signer))
    return [...signers].map(signer => signNotice({ ...statement, ...chooseSigning(signer, currentCa(trust)) }))
  })
}

/** Makes the claim name a cluster. Pods that are still empty say so again. */
export function chooseCluster (world: World, clusterId: string, notices: readonly Notice[]): void {
  world.claim = { ...closeClaim(world.claim, clusterId, notices), idlePods: [] }
}

/** Stops the members that a command can reach now, and that obey one of its keys. */
export function sendOrders (world: World, from: Node, notices: readonly Notice[]): void {
  for (const { name, member } of listReachable(world, from)) {
    const notice = notices.find(each => each.clusterId === member.clusterId && isAuthentic(member, each))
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
  const trust = currentCa(server.trust) === 'new' ? 'joined' : 'old'
  const published = server.published.filter(({ recordSigner }) => recordSigner === currentCa(trust))
  const member = createMember({ ...server, published, trust })
  Object.assign(findNode(world, name), { member, command: undefined, isRunning: true })
}

// Commands

/** Lists the ways in which an operator can add a host that runs no member to a cluster with quorum. */
export function * listRejoinCommands (world: World): Generator<Step> {
  for (const node of world.nodes) {
    if (node.isRunning || node.command !== undefined) continue
    const servers = listReachable(world, node).filter(server => server.hasQuorum)
    for (const clusterId of listQuorumIds(servers)) {
      const server = servers.find(({ member }) => member.clusterId === clusterId)!
      // Joins wait until a rotation is over.
      if (world.nodes.some(({ member }) => member?.clusterId === clusterId && isRotating(member.trust))) continue
      yield { label: `${node.name} rejoins ${clusterId}`, apply: next => { joinCluster(next, node.name, server.name) } }
    }
  }
}
