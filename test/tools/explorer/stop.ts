/** Models src/member/fencing/stop.ts, and the commands that use it: `fence` and `member unfence`. */
import { canRegainQuorum, hasStopped } from '../../../src/member/fencing/evidence.ts'
import type { StopVerdict } from '../../../src/member/fencing/evidence.ts'
import { listCurrentSuccessors } from '../../../src/member/fencing/rules.ts'
import { listNotices, listRivalIds } from '../../../src/platforms/kubernetes/rules.ts'
import { chooseCluster, findMember, issueNotices, pollPeers, sendOrders } from './fencing.ts'
import type { Rules } from './rules.ts'
import { canConnect, currentCa, toStandIn } from './trust.ts'
import type { CaName } from './trust.ts'
import {
  findNode, findTruth, hasMember, isMajority, listPeers, listQuorumIds, listReachable, publish, signNotice, toName,
  toUrl, union
} from './world.ts'
import type { KeyedTarget, Node, NodeWithMember, Step, Target, World } from './world.ts'

/** A cluster to stop, and the keys with which the orders are signed. */
interface Orders extends Target {
  readonly signers: readonly CaName[]
}

/** The outcome of sending orders to a cluster, starting at some addresses. */
interface Search extends Orders {
  readonly verdict: StopVerdict
  /** True if members have rejected every key, and none has obeyed. The command then changes nothing. */
  readonly isRejected: boolean
}

function listOwnSigners (rules: Rules, { member }: NodeWithMember): CaName[] {
  return rules.listSigners(toStandIn(member.trust)).map(({ key }) => key as CaName)
}

function toKeyedTargets ({ clusterId, peerUrls, signers }: Orders): KeyedTarget[] {
  return signers.map(signer => ({ clusterId, peerUrls, signer }))
}

/** Follows the member lists of a cluster. A member obeys an order from its current CA, and signs a receipt. */
function search (world: World, rules: Rules, from: NodeWithMember, target: Orders, isAssumedLost: boolean): Search {
  const { clusterId, signers } = target
  const isVerified = ({ isRunning, member }: NodeWithMember): boolean =>
    isRunning && canConnect(from.member.trust, member.trust)
  const nodeUrls = world.platform === 'pods' ? world.nodes.map(({ name }) => toUrl(name)) : []
  const memberLists: string[][] = []
  const stoppedUrls: string[] = []
  const rejecting: NodeWithMember[] = []
  const reassignedUrls = [toUrl(from.name)]
  const urls = new Set([...target.peerUrls, ...nodeUrls])
  // Iterating over a set also visits what is added to it.
  for (const url of urls) {
    const node = listReachable(world, from).find(({ name }) => toUrl(name) === url)
    if (node === undefined) continue
    if (node.member.clusterId !== clusterId) {
      if (isVerified(node)) reassignedUrls.push(url)
      continue
    }
    const obeys = signers.includes(currentCa(node.member.trust))
    if (obeys) stoppedUrls.push(url)
    else rejecting.push(node)
    if (!obeys && !isVerified(node)) continue
    const members = node.member.voters.map(toUrl)
    memberLists.push(members)
    for (const member of members) urls.add(member)
  }
  const keepsQuorum = (node: NodeWithMember): boolean => node.hasQuorum &&
    isMajority(listPeers(world, node).filter(({ name, isRunning }) => isRunning && !stoppedUrls.includes(toUrl(name))))
  const runningUrls = rejecting.filter(isVerified).map(({ name }) => toUrl(name))
  const claimingUrls = rejecting.filter(keepsQuorum).map(({ name }) => toUrl(name))
  const facts = { memberLists, nodeUrls, stoppedUrls, reassignedUrls, runningUrls, servingUrls: [], claimingUrls }
  const isRejected = rejecting.length > 0 && stoppedUrls.length === 0
  return { clusterId, peerUrls: [...urls], signers, verdict: rules.judgeStop(facts, isAssumedLost), isRejected }
}

function listClaims (searches: readonly Search[]): string[] {
  return searches.filter(({ verdict }) => verdict.kind === 'stopped').map(({ clusterId }) => clusterId)
}

/**
 * Lists where a cluster knows another to be: at the recipients of its own notice, or else where the other's notice
 * points. With --host, the operator may add any single host.
 */
function listKnownAddresses (world: World, node: NodeWithMember, clusterId: string): string[][] {
  const own = node.member.published.find(notice => notice.clusterId === clusterId)
  const notices = world.nodes.filter(hasMember).flatMap(({ member }) => member.published)
  const named = notices.filter(({ supersededBy }) => supersededBy === clusterId).map(({ peerUrl }) => peerUrl)
  const known = own?.recipients.map(toUrl) ?? union(named)
  if (world.platform === 'pods') return [known]
  const actual = world.nodes.filter(({ member }) => member?.clusterId === clusterId).map(({ name }) => toUrl(name))
  const unknown = actual.filter(url => !known.includes(url))
  return [known, ...unknown.map(url => [...known, url])].filter(urls => urls.length > 0)
}

/** Lists the `fence` commands, on the first member of each cluster that can. --assume-lost would change no state. */
export function * listFenceCommands (world: World, rules: Rules): Generator<Step> {
  const candidates = world.nodes.filter(hasMember).filter(node => node.hasQuorum && node.reachesApi)
  const existingIds = union(world.nodes.filter(hasMember).map(({ member }) => member.clusterId))
  for (const ownId of listQuorumIds(candidates)) {
    const keeper = candidates.find(({ member }) => member.clusterId === ownId)!
    const ownSigners = listOwnSigners(rules, keeper)
    for (const clusterId of existingIds.filter(id => id !== ownId)) {
      for (const peerUrls of listKnownAddresses(world, keeper, clusterId)) {
        for (const caKey of [undefined, ...listMissingKeys(world, ownSigners, clusterId)]) {
          const signers = caKey === undefined ? ownSigners : [caKey, ...ownSigners]
          const found = search(world, rules, keeper, { clusterId, peerUrls, signers }, false)
          if (!found.isRejected) yield fence(keeper, found, caKey)
        }
      }
    }
  }
}

/** Lists the keys that an operator could copy from the hosts of a cluster, and pass with --ca-key. */
function listMissingKeys ({ nodes }: World, ownSigners: readonly CaName[], clusterId: string): CaName[] {
  const members = nodes.filter(hasMember).filter(({ member }) => member.clusterId === clusterId)
  const obeyed = new Set(members.map(({ member }) => currentCa(member.trust)))
  return [...obeyed].filter(ca => !ownSigners.includes(ca))
}

function fence ({ name, member }: NodeWithMember, found: Search, caKey: CaName | undefined): Step {
  const command = caKey === undefined ? `fence ${found.clusterId}` : `fence ${found.clusterId} --ca-key ${caKey}`
  const outcome = hasStopped(found.verdict) ? 'ends the alert' : 'fails'
  // Some members may obey only the earlier notices that other keys have signed.
  const kept = member.published
    .filter(({ clusterId, signer }) => clusterId === found.clusterId && !found.signers.includes(signer))
  return {
    label: `\`${command}\` on ${name} tries ${found.peerUrls.map(toName).join(', ')}, and ${outcome}`,
    claimsStopped: listClaims([found]),
    fences: { name, clusterId: found.clusterId },
    apply (next) {
      const node = findNode(next, name)
      const notices = issueNotices(next, node, toKeyedTargets(found))
      const { recipients, recordSigner } = notices[0]!
      const earlier = kept.map(notice => signNotice({ ...notice, recipients, recordSigner }))
      publish(findMember(next, name), [...notices, ...earlier])
      if (next.platform === 'pods') chooseCluster(next, member.clusterId, notices)
      sendOrders(next, node, notices)
    }
  }
}

/** Lists the `member unfence` commands. In pods, they have --force where they need it. */
export function * listUnfenceCommands (
  world: World, rules: Rules, nodes: readonly Node[] = world.nodes
): Generator<Step> {
  for (const node of nodes.filter(hasMember)) {
    if (node.member.fence === undefined || !node.isOn || !node.reachesApi) continue
    if (world.platform === 'pods') {
      const { name } = node
      yield { label: `\`member unfence\` on ${name}`, apply: next => { unfencePod(next, findNode(next, name)) } }
    } else {
      for (const isAssumedLost of [true, false]) yield * unfenceHost(world, rules, node, isAssumedLost)
    }
  }
}

function * unfenceHost (world: World, rules: Rules, node: NodeWithMember, isAssumedLost: boolean): Generator<Step> {
  const { name, member: { clusterId, voters, fence } } = node
  const { notices, quorumIds } = pollPeers(world, node, fence!.notice)
  const presentNames = listPeers(world, node).map(peer => peer.name)
  if (quorumIds.length > 0 && !canRegainQuorum(voters, presentNames)) return
  const signers = listOwnSigners(rules, node)
  const searches = listCurrentSuccessors(notices, quorumIds).map(({ supersededBy, peerUrl }) => {
    const target = { clusterId: supersededBy, peerUrls: union([peerUrl], voters.map(toUrl)), signers }
    return search(world, rules, node, target, isAssumedLost)
  })
  const succeeds = searches.every(({ verdict }) => hasStopped(verdict))
  yield {
    label: `\`member unfence${isAssumedLost ? ' --assume-lost' : ''}\` on ${name}${succeeds ? '' : ' fails'}`,
    claimsStopped: succeeds ? listClaims(searches) : [],
    apply (next) {
      const truth = { ...findTruth(next, clusterId) }
      const issued = issueNotices(next, findNode(next, name), searches.flatMap(toKeyedTargets))
      sendOrders(next, findNode(next, name), issued)
      next.hasUndo = true
      // Only the hosts on which it succeeds count the command as service.
      findTruth(next, clusterId).majorityServedAtMs = truth.majorityServedAtMs
      if (!succeeds) return
      publish(findMember(next, name), issued)
      findMember(next, name).fence = undefined
    }
  }
}

function unfencePod (world: World, node: Node): void {
  const { clusterId, fence, trust } = node.member!
  const rivalIds = listRivalIds(clusterId, [...listNotices(world.claim), fence!.notice])
  if (rivalIds.length === 0) return
  const peerUrls = world.nodes.map(({ name }) => toUrl(name))
  const targets = rivalIds.map(rivalId => ({ clusterId: rivalId, peerUrls, signer: currentCa(trust) }))
  chooseCluster(world, clusterId, issueNotices(world, node, targets))
}
