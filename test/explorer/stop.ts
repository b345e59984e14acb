/** Models src/member/fencing/stop.ts, and the commands that use it: `fence` and `member unfence`. */
import { canRegainQuorum, hasStopped } from '../../src/member/fencing/evidence.ts'
import type { StopVerdict } from '../../src/member/fencing/evidence.ts'
import { listCurrentSuccessors } from '../../src/member/fencing/rules.ts'
import { listNotices, listRivalIds } from '../../src/platforms/kubernetes/rules.ts'
import { chooseCluster, findMember, issueNotices, pollPeers, sendOrders } from './fencing.ts'
import type { Rules } from './rules.ts'
import {
  findNode, findTruth, hasMember, listPeers, listQuorumIds, listReachable, publish, toName, toUrl, union
} from './world.ts'
import type { Node, NodeWithMember, Step, Target, World } from './world.ts'

/** The outcome of sending orders to a cluster, starting at some addresses. */
interface Search extends Target {
  readonly verdict: StopVerdict
}

/** Follows the member lists of a cluster. Every member that is reached obeys, and signs a receipt. */
function search (world: World, rules: Rules, from: Node, target: Target, isAssumedLost: boolean): Search {
  const { clusterId } = target
  const podUrls = world.platform === 'pods' ? world.nodes.map(({ name }) => toUrl(name)) : []
  const memberLists: string[][] = []
  const stoppedUrls: string[] = []
  const reassignedUrls = [toUrl(from.name)]
  const urls = new Set([...target.peerUrls, ...podUrls])
  // Iterating over a set also visits what is added to it.
  for (const url of urls) {
    const node = listReachable(world, from).find(({ name }) => toUrl(name) === url)
    if (node?.member.clusterId === clusterId) {
      const members = node.member.voters.map(toUrl)
      stoppedUrls.push(url)
      memberLists.push(members)
      for (const member of members) urls.add(member)
    } else if (node?.isRunning === true) {
      reassignedUrls.push(url)
    }
  }
  const facts =
    { memberLists, podUrls, stoppedUrls, reassignedUrls, runningUrls: [], servingUrls: [], claimingUrls: [] }
  return { clusterId, peerUrls: [...urls], verdict: rules.judgeStop(facts, isAssumedLost) }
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
    for (const clusterId of existingIds.filter(id => id !== ownId)) {
      for (const peerUrls of listKnownAddresses(world, keeper, clusterId)) {
        yield fence(keeper, search(world, rules, keeper, { clusterId, peerUrls }, false))
      }
    }
  }
}

function fence ({ name, member: { clusterId: ownId } }: NodeWithMember, found: Search): Step {
  const outcome = hasStopped(found.verdict) ? 'ends the alert' : 'fails'
  return {
    label: `\`fence ${found.clusterId}\` on ${name} tries ${found.peerUrls.map(toName).join(', ')}, and ${outcome}`,
    claimsStopped: listClaims([found]),
    apply (next) {
      const node = findNode(next, name)
      const notices = issueNotices(next, node, [found])
      publish(findMember(next, name), notices)
      if (next.platform === 'pods') chooseCluster(next, ownId, notices)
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
  const searches = listCurrentSuccessors(notices, quorumIds).map(({ supersededBy, peerUrl }) => {
    const target = { clusterId: supersededBy, peerUrls: union([peerUrl], voters.map(toUrl)) }
    return search(world, rules, node, target, isAssumedLost)
  })
  const succeeds = searches.every(({ verdict }) => hasStopped(verdict))
  yield {
    label: `\`member unfence${isAssumedLost ? ' --assume-lost' : ''}\` on ${name}${succeeds ? '' : ' fails'}`,
    claimsStopped: succeeds ? listClaims(searches) : [],
    apply (next) {
      const truth = { ...findTruth(next, clusterId) }
      const issued = issueNotices(next, findNode(next, name), searches)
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
  const { clusterId, fence } = node.member!
  const rivalIds = listRivalIds(clusterId, [...listNotices(world.claim), fence!.notice])
  if (rivalIds.length === 0) return
  const peerUrls = world.nodes.map(({ name }) => toUrl(name))
  const notices = issueNotices(world, node, rivalIds.map(rivalId => ({ clusterId: rivalId, peerUrls })))
  chooseCluster(world, clusterId, notices)
}
