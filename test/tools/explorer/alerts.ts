/** Models how `Predecessors` in src/member/fencing/predecessors.ts finds a split brain. The alert is not stored. */
import { findUnverifiableRestore } from '../../../src/member/fencing/rules.ts'
import { assessFence, isAuthentic, verifiesQuorum } from './fencing.ts'
import type { Rules } from './rules.ts'
import { currentCa } from './trust.ts'
import { listPeers, listReachable, union } from './world.ts'
import type { NodeWithMember, World } from './world.ts'

/** Lists the clusters that the servers of a node's cluster find serving beside their own. */
export function listReportedIds (world: World, rules: Rules, node: NodeWithMember): string[] {
  const servers = listPeers(world, node).filter(peer => peer.hasQuorum)
  const rivals = listReachable(world, node).filter(other => other.hasQuorum)
  const reported = rivals.filter(rival => servers.some(server => findsServing(world, rules, server, rival)))
  return union(reported.map(({ member }) => member.clusterId))
}

function findsServing (world: World, rules: Rules, server: NodeWithMember, rival: NodeWithMember): boolean {
  const notices = server.member.published
    .filter(({ clusterId, recipients }) => clusterId === rival.member.clusterId && recipients.includes(rival.name))
  if (notices.length === 0) return findsOtherRestore(server, rival)
  if (verifiesQuorum(world, server, rival)) return true

  const notice = notices.find(each => isAuthentic(rival.member, each))
  if (notice === undefined) return rules.believesClaim('bad-signature')
  if (assessFence(world, rules, rival, notice).decision.kind !== 'run') return false
  // The rival signs its service record with the CA that it obeys.
  return isAuthentic(server.member, notice) ? rival.isServing : rules.believesClaim('refused')
}

/** Reports whether a server finds that a rival under another CA has replaced one of its own predecessors. */
export function findsOtherRestore ({ member }: NodeWithMember, rival: NodeWithMember): boolean {
  if (currentCa(member.trust) === currentCa(rival.member.trust)) return false
  const report = { servingClusterId: rival.member.clusterId, notices: rival.member.published }
  return member.published.filter(({ recipients }) => recipients.includes(rival.name))
    .some(notice => findUnverifiableRestore([notice], report) !== undefined)
}
