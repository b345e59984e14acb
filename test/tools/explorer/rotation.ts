/** Models `cert rotate-ca`. A member's progress in etcd is what it trusts now: none is late, and none outlives it. */
import type { RotationView } from '../../../src/admission/rules/rotation.ts'
import { findAbandonBlocker, findFinishBlocker } from '../../../src/cluster/rotation/rules.ts'
import { memberId } from '../../../src/lib/etcd.ts'
import type { Member as EtcdMember } from '../../../src/lib/etcd.ts'
import { decideSettlement } from '../../../src/member/rotation/settlement.ts'
import { listReportedIds } from './alerts.ts'
import { findMember } from './fencing.ts'
import type { Rules } from './rules.ts'
import { isRotating } from './trust.ts'
import type { TrustName } from './trust.ts'
import { findNode, hasMember, listConnected, listPeers, signNotice, toUrl } from './world.ts'
import type { NodeWithMember, Notice, Step, World } from './world.ts'

/** Lists the hosts on which an operator can run a step. */
function listCandidates ({ nodes }: World, trust: TrustName): NodeWithMember[] {
  return nodes.filter(hasMember).filter(({ isRunning, command, member }) => {
    return isRunning && command === undefined && member.trust === trust
  })
}

/** Lists the hosts that have the data of a node's cluster, whether or not they are up. */
function listMembers ({ nodes }: World, { member: { clusterId } }: NodeWithMember): NodeWithMember[] {
  return nodes.filter(hasMember).filter(({ member }) => member.clusterId === clusterId)
}

function toEtcdMember (world: World, name: string): EtcdMember {
  const id = memberId(String(world.nodes.indexOf(findNode(world, name)) + 1))
  return { id, name, peerUrls: [toUrl(name)], clientUrls: [], isLearner: false }
}

/** Without quorum, a member has only its own data, which may not show that another has finished. */
function readView (world: World, node: NodeWithMember): RotationView {
  const isCurrent = node.hasQuorum || node.member.knowsOfFinish === true
  const known = isCurrent ? listMembers(world, node) : [node]
  const rotation = known.flatMap(({ name, member: { trust } }) => {
    if (!isRotating(trust)) return []
    return { memberId: toEtcdMember(world, name).id, id: 'rotation', ca: 'new', phase: trust, secretHash: '', mac: '' }
  })
  return { members: node.member.voters.map(name => toEtcdMember(world, name)), rotation }
}

/** Changes what a member trusts, and signs its records again as its next sync does. */
function changeTrust (rules: Rules, { name }: NodeWithMember, label: string, trust: TrustName): Step {
  return {
    label,
    apply (next) {
      const member = findMember(next, name)
      member.trust = trust
      member.published = member.published.map((notice): Notice => {
        const { signer, recordSigner, hasNewCa, supersededBy } = notice
        const isOwn = supersededBy === member.clusterId
        const { namesOwnHost, ...signing } = rules.carryOver({ signer, recordSigner, hasNewCa }, isOwn, trust)
        return signNotice({ ...notice, ...signing, peerUrl: namesOwnHost ? toUrl(name) : notice.peerUrl })
      })
    }
  }
}

/** Lists the ways to begin the only rotation of a history. The operator accepts the risk of two voters. */
export function * listStartCommands (world: World, rules: Rules, names?: readonly string[]): Generator<Step> {
  if (world.hasRotation) return
  for (const node of listCandidates(world, 'old')) {
    if (!node.hasQuorum || names?.includes(node.name) === false) continue
    const ready = listPeers(world, node).filter(peer => peer.hasQuorum)
    const members = node.member.voters.map(name => {
      return { ...toEtcdMember(world, name), isReadyVoter: ready.some(peer => peer.name === name), readiness: 'ready' }
    })
    const { kind } = rules.decideStart({ members, rivalIds: listReportedIds(world, rules, node), alarms: [] })
    if (kind !== 'proceed' && kind !== 'ask') continue
    const { label, apply } = changeTrust(rules, node, `\`rotate-ca start\` on ${node.name}`, 'started')
    yield {
      label,
      apply (next) {
        apply(next)
        next.hasRotation = true
      }
    }
  }
}

/** Lists the members that can take part with the token. That needs a server that has started, but no quorum. */
export function listFollowCommands (world: World, rules: Rules): Step[] {
  return listCandidates(world, 'old')
    .filter(node => listPeers(world, node).some(({ isRunning, member }) => isRunning && isRotating(member.trust)))
    .map(node => changeTrust(rules, node, `\`rotate-ca start --token-file\` on ${node.name}`, 'started'))
}

/** Lists the members that can finish, which restarts them. */
export function * listFinishCommands (world: World, rules: Rules): Generator<Step> {
  for (const node of listCandidates(world, 'started')) {
    if (!node.hasQuorum || findFinishBlocker(readView(world, node)) !== undefined) continue
    const witnesses = listConnected(world, node, 'started')
    const { label, apply } = changeTrust(rules, node, `\`rotate-ca finish\` on ${node.name}`, 'finished')
    yield {
      label,
      apply (next) {
        apply(next)
        findNode(next, node.name).isServing = false
        for (const { name } of witnesses) findMember(next, name).knowsOfFinish = true
      }
    }
  }
}

/** Lists the members that can return to the old CA. That needs no quorum. */
export function listAbandonCommands (world: World, rules: Rules): Step[] {
  return listCandidates(world, 'started')
    .filter(node => findAbandonBlocker('started', readView(world, node)) === undefined)
    .map(node => changeTrust(rules, node, `\`rotate-ca abandon\` on ${node.name}`, 'abandoned'))
}

/** Lists the members that forget the old key by themselves. The first of them also purges, in the same step. */
export function * listCompletionSteps (world: World, rules: Rules): Generator<Step> {
  if (!world.hasRotation) return
  for (const node of listCandidates(world, 'finished')) {
    const trusts = listMembers(world, node).map(({ member }) => member.trust)
    const settlement = decideSettlement({
      phase: 'finished',
      publishedPhase: 'finished',
      hasRotatedLeaves: true,
      hasCaKey: true,
      haveAllFinished: trusts.filter(trust => trust === 'finished').length === node.member.voters.length,
      isPurged: trusts.includes('complete')
    })
    if (!node.hasQuorum || settlement === 'wait') continue
    yield { ...changeTrust(rules, node, `${node.name} completes the rotation`, 'complete'), actor: 'server' }
  }
}
