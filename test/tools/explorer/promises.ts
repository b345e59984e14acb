/** The promises of recovery. They read what is true in the model, not what the nodes believe. */
import { issueTimeMs } from '../../../src/member/fencing/rules.ts'
import { findsOtherRestore, listReportedIds } from './alerts.ts'
import { settle } from './events.ts'
import { isAuthentic, verifiesQuorum } from './fencing.ts'
import { listRerunCommands, listRestoreCommands, RESTORE_MODES } from './restore.ts'
import type { Rules } from './rules.ts'
import { listUnfenceCommands } from './stop.ts'
import { currentCa, isRotating, TRUSTS } from './trust.ts'
import {
  findNode, findTruth, hasMember, isMajority, listPeers, listQuorumIds, listReachable, takeStep, toUrl
} from './world.ts'
import type { Data, Node, NodeWithMember, Notice, Step, World } from './world.ts'

export interface Guarantee {
  readonly text: string
  /** Checked for every step. */
  readonly holdsAcross?: (before: World, step: Step, after: World) => boolean
  /** Checked whenever the software has nothing left to do. */
  readonly holdsWhenSettled?: (world: World, rules: Rules) => boolean
}

function isAllUp ({ nodes }: World): boolean {
  return nodes.every(({ isOn, isIsolated, reachesApi }) => isOn && !isIsolated && reachesApi)
}

function hasAnyQuorum ({ nodes }: World): boolean {
  return nodes.some(node => node.hasQuorum)
}

function hasOtherData ({ misplaced, hasForeignData }: Node): boolean {
  return misplaced !== undefined || hasForeignData
}

// Hosts and pods

/** A cluster is serving if a member has had quorum for a minute. Exempt: a signed notice in the claim. */
export const ONLY_COMMANDS_STOP: Guarantee = {
  text: 'only a command stops a cluster that is serving',
  holdsAcross (before, step, after) {
    if (step.actor !== 'server') return true
    const quorumIds = listQuorumIds(after.nodes)
    return listQuorumIds(before.nodes.filter(node => node.isServing)).every(id => quorumIds.includes(id))
  }
}

/**
 * Exempt: a member that a command stopped; service that only a minority had seen for a full minute; and, once a disk
 * has been lost or rolled back, service that no reachable disk records any more.
 */
export const NOT_KEPT_DOWN: Guarantee = {
  text: 'a cluster that has served since a notice is not kept down by it',
  holdsWhenSettled (world) {
    const isKeptDown = ({ member: { clusterId, fence } }: NodeWithMember): boolean =>
      fence?.cause === 'notice' && issueTimeMs(fence.notice) <= findTruth(world, clusterId).majorityServedAtMs
    return world.nodes.filter(hasMember).filter(isKeptDown).every(node => {
      const peers = listPeers(world, node)
      const noticeMs = issueTimeMs(node.member.fence!.notice)
      const isRecorded = peers.some(({ member }) => member.servedAtMs >= noticeMs)
      if (world.hasLostData && !isRecorded) return true
      const wouldHaveQuorum = isMajority(peers.filter(peer => peer.isRunning || isKeptDown(peer)))
      return !wouldHaveQuorum || peers.some(peer => peer.hasQuorum)
    })
  }
}

interface Meeting {
  readonly successor: NodeWithMember
  readonly superseded: NodeWithMember
  readonly notice: Notice
}

/** Two clusters meet if a member with quorum reaches one of the other, at an address that its notice lists. */
function * listMeetings (world: World): Generator<Meeting> {
  for (const successor of world.nodes.filter(hasMember).filter(node => node.hasQuorum)) {
    for (const superseded of listReachable(world, successor).filter(node => node.hasQuorum)) {
      const notice = successor.member.published.find(({ clusterId }) => clusterId === superseded.member.clusterId)
      if (notice?.recipients.includes(superseded.name) === true) yield { successor, superseded, notice }
    }
  }
}

function hasServedSince (world: World, notice: Notice): boolean {
  return findTruth(world, notice.clusterId).anyServedAtMs >= issueTimeMs(notice)
}

export const SUPERSEDED_STOPS: Guarantee = {
  text: 'a cluster that has not served since a notice stops when it meets its successor',
  holdsWhenSettled: world => [...listMeetings(world)].every(({ notice }) => hasServedSince(world, notice))
}

/** On hosts, the old clusters are those that the restore supersedes. In pods, they are all clusters. */
export const RESTORE_NEEDS_EVIDENCE: Guarantee = {
  text: 'a restore without --assume-lost or --force never proceeds while the old cluster has quorum',
  holdsAcross (before, { supersedesOnEvidence }) {
    if (supersedesOnEvidence === undefined) return true
    if (before.platform === 'pods') return !hasAnyQuorum(before)
    return !listQuorumIds(before.nodes).some(id => supersedesOnEvidence.includes(id))
  }
}

export const NOTICE_LEAVES_A_CLUSTER: Guarantee = {
  text: 'a server stops its member for a notice only while another cluster has quorum',
  holdsAcross (before, step, after) {
    if (step.actor !== 'server') return true
    return before.nodes.filter(hasMember).every(({ name, member: { clusterId, fence } }) => {
      const isStopped = fence === undefined && findNode(after, name).member?.fence !== undefined
      return !isStopped || listQuorumIds(before.nodes).some(id => id !== clusterId)
    })
  }
}

/** The members that are merely down count too, so this also holds after every host has rebooted. */
export const ALERT_ENDS_WITH_QUORUM: Guarantee = {
  text: 'without --assume-lost, `fence` and `member unfence` succeed only if the rival can no longer have quorum',
  holdsAcross: (_, { claimsStopped = [] }, after) => claimsStopped.every(clusterId => {
    const members = after.nodes.filter(hasMember).filter(({ member }) => member.clusterId === clusterId)
    return !isMajority(members.filter(({ member }) => member.fence === undefined))
  })
}

/** Exempt: a backup on a host without a member, which is how a lost cluster is recovered. No scope has that. */
export const COPY_NEVER_PASSES: Guarantee = {
  text: 'a pod never runs the member of another pod, and a copy never fences its original',
  holdsAcross: (_, step) => step.actsAsOriginal !== true
}

export const OWN_BACKUP_REPLACES: Guarantee = {
  text: 'a backup of a cluster, of its predecessor or of its successor is never restored as a copy',
  holdsAcross: (_, step) => step.sparesOwnCluster !== true
}

// Hosts

/** Exempt: a disk has been lost or rolled back. */
export const A_CLUSTER_SERVES: Guarantee = {
  text: 'with every host up and linked, a cluster serves, at the latest once an undo has reached all of its hosts',
  holdsWhenSettled (world, rules) {
    if (!isAllUp(world) || world.hasLostData || hasAnyQuorum(world)) return true
    return world.hasUndo && world.truths.some(({ clusterId }) => hasAnyQuorum(finishUndo(world, rules, clusterId)))
  }
}

function finishUndo (start: World, rules: Rules, clusterId: string): World {
  let world = start
  for (const { name } of start.nodes.filter(({ member }) => member?.clusterId === clusterId)) {
    const [unfence] = listUnfenceCommands(world, rules, [findNode(world, name)])
    if (unfence !== undefined) world = settle(takeStep(world, unfence), rules) ?? world
  }
  return world
}

/** For scopes in which the hosts stay linked, and the original cluster stays down. */
export const ONE_RESTORE_WINS: Guarantee = {
  text: 'concurrent restores on linked hosts leave exactly one cluster',
  holdsWhenSettled: world => world.truths.length === 1 || listQuorumIds(world.nodes).length === 1
}

// Rotations

/** Exempt: a backup from a rotation that the node has abandoned, or the reverse. The node then decides. */
export const RETIRED_CA_STAYS_OUT: Guarantee = {
  text: 'a restored cluster trusts one CA, which neither its node nor its source had retired',
  holdsAcross (before, { restores }, after) {
    if (restores === undefined) return true
    const ownTrust = findNode(before, restores.name).member?.trust
    const retiredHere = ownTrust === undefined ? [] : TRUSTS[ownTrust].retired
    const retired = retiredHere.length > 0 ? retiredHere : TRUSTS[restores.source].retired
    const { trust } = findNode(after, restores.name).member!
    return !isRotating(trust) && !retired.includes(currentCa(trust))
  }
}

/**
 * {@link SUPERSEDED_STOPS} for two CAs. A `fence` without a member's key does not renew the notice for it.
 * Exempt, and left to {@link SPLIT_BRAIN_IS_REPORTED}: a member whose key was not at hand, or that cannot see the
 * successor serving.
 */
export const ROTATION_KEEPS_FENCES: Guarantee = {
  text: 'a rotation does not keep a superseded cluster from stopping',
  holdsWhenSettled: world => [...listMeetings(world)].every(meeting => {
    const { successor, superseded, notice } = meeting
    const record = successor.member.published.filter(({ clusterId }) => clusterId === notice.clusterId)
    const obeyed = record.find(each => isAuthentic(superseded.member, each))
    if (hasServedSince(world, obeyed ?? notice)) return true
    const hadKey = obeyed !== undefined || hadKeyInRestore(world, meeting)
    return !hadKey || !canSeeSuccessor(world, meeting)
  })
}

function hadKeyInRestore (world: World, { successor, superseded: { member } }: Meeting): boolean {
  const { origin } = findTruth(world, successor.member.clusterId)
  if (origin === undefined) return false
  return origin.clusterIds.includes(member.clusterId) && origin.cas.includes(currentCa(member.trust))
}

/**
 * A member sees a verified majority, or believes the host that the notice names, if that has another CA. After
 * `abandon`, that host lacks the key with which to say so in the notice.
 */
function canSeeSuccessor (world: World, { successor, superseded, notice }: Meeting): boolean {
  if (verifiesQuorum(world, superseded, successor)) return true
  const { clusterId, trust } = successor.member
  const isNamed = notice.supersededBy === clusterId && notice.peerUrl === toUrl(successor.name)
  const hasOtherCa = currentCa(trust) !== currentCa(superseded.member.trust)
  return isNamed && hasOtherCa && trust !== 'abandoned'
}

export const FENCE_USES_EVERY_KEY: Guarantee = {
  text: '`fence` publishes a notice under each key that its node has',
  holdsAcross (_, { fences }, after) {
    if (fences === undefined) return true
    const { trust, published } = findNode(after, fences.name).member!
    const record = published.filter(({ clusterId }) => clusterId === fences.clusterId)
    const renewed = record.filter(({ issuedAt }) => issuedAt === record[0]!.issuedAt)
    return TRUSTS[trust].held.every(ca => renewed.some(({ signer }) => signer === ca))
  }
}

export const SPLIT_BRAIN_IS_REPORTED: Guarantee = {
  text: 'a cluster reports a superseded one that it meets, once that is serving',
  holdsWhenSettled: (world, rules) => [...listMeetings(world)].every(({ successor, superseded, notice }) => {
    return !superseded.isServing || listReportedIds(world, rules, successor).includes(notice.clusterId)
  })
}

/** Without a notice against the earlier restore, the later one neither stops it nor reports it. */
export const EARLIER_RESTORE_IS_FOUND: Guarantee = {
  text: 'of two restores of one cluster, the later one fences the earlier one, or reports it under another CA',
  holdsWhenSettled: world => world.nodes.filter(hasMember).filter(node => node.hasQuorum).every(later => {
    const rivals = listReachable(world, later).filter(other => other.hasQuorum && isEarlierRestore(other, later))
    const noticedIds = later.member.published.map(({ clusterId }) => clusterId)
    return rivals.every(rival => noticedIds.includes(rival.member.clusterId) || findsOtherRestore(later, rival))
  })
}

/** Reports whether a node's cluster has replaced one that `later` has replaced since, and expects on that node. */
function isEarlierRestore ({ name, member }: NodeWithMember, later: NodeWithMember): boolean {
  const listIssued = ({ clusterId, published }: Data): Notice[] =>
    published.filter(({ supersededBy }) => supersededBy === clusterId)
  if (member.clusterId === later.member.clusterId) return false
  return listIssued(later.member).filter(({ recipients }) => recipients.includes(name)).some(notice => {
    return listIssued(member).some(other => other.clusterId === notice.clusterId && other.issuedAt < notice.issuedAt)
  })
}

/** Exempt: a host that has joined after the rotation, and so cannot know that it links the two CAs. */
export const ROTATION_ALLOWS_RECOVERY: Guarantee = {
  text: 'without quorum, a rotation makes no restore need --force',
  holdsWhenSettled (world, rules) {
    if (!world.hasRotation || hasAnyQuorum(world)) return true
    const plain = withoutRotation(world)
    return world.nodes.filter(({ member }) => member?.trust !== 'joined').every(({ name }) => {
      const allowed = listRecoveries(world, rules, name)
      return listRecoveries(plain, rules, name).every(label => allowed.includes(label))
    })
  }
}

function listRecoveries (world: World, rules: Rules, name: string): string[] {
  const restores = listRestoreCommands(world, rules, findNode(world, name), ['restore --assume-lost'])
  return [...restores].map(({ label }) => label)
}

/** Returns the same world, but with everything under the old CA. */
function withoutRotation (world: World): World {
  const toOldNotice = <N extends object>(notice: N): N => ({ ...notice, signer: 'old', hasNewCa: false })
  const toOldData = <D extends Data>(data: D): D =>
    ({ ...data, trust: 'old', published: data.published.map(toOldNotice) })
  const nodes = world.nodes.map(node => {
    if (!hasMember(node)) return node
    const { fence } = node.member
    const member = { ...toOldData(node.member), fence: fence && { ...fence, notice: toOldNotice(fence.notice) } }
    return { ...node, member }
  })
  return { ...world, nodes, backup: world.backup && toOldData(world.backup) }
}

// Pods

/** Exempt: pods that cannot read the claim. */
export const ONE_SERVICE: Guarantee = {
  text: 'one Service leads to one cluster',
  holdsWhenSettled: world => listQuorumIds(world.nodes.filter(node => node.reachesApi)).length <= 1
}

/** A fence always holds a signed notice. Exempt: an outdated import, which the pod sees on its own volume. */
export const NOTHING_UNSIGNED_STOPS: Guarantee = {
  text: 'nothing unsigned stops a member that has data',
  holdsWhenSettled: world => world.nodes.filter(hasMember).every(({ isOn, isRunning, member }) =>
    isRunning || !isOn || member.fence !== undefined || member.stage !== 'member' || member.isOutdated === true)
}

/** Exempt: the members on volumes without the other chart's data, which cannot know. */
export const OUTDATED_IMPORT_WAITS: Guarantee = {
  text: 'a pod does not run its member once the other chart has run again on its volume',
  holdsAcross: (_before, _step, after) => !after.nodes.some(node => node.isRunning && node.member?.isOutdated === true)
}

/** Exempt: a bootstrap that has never served. */
export const LAST_COPY_STAYS: Guarantee = {
  text: 'a pod sets its data aside only while another cluster with quorum takes it',
  holdsAcross (before, step, after) {
    if (step.actor === undefined) return true
    return before.nodes.filter(hasMember).every(({ name, member }) => {
      const newId = findNode(after, name).member?.clusterId
      if (newId === member.clusterId || member.stage === 'bootstrapped') return true
      return newId !== undefined && listQuorumIds(before.nodes).includes(newId)
    })
  }
}

export const MISPLACED_DATA_STAYS: Guarantee = {
  text: 'a pod sets the member of another pod aside only while another cluster has quorum',
  holdsAcross (before, step, after) {
    if (step.actor === undefined) return true
    return before.nodes.every(({ name, misplaced }) => {
      if (misplaced === undefined || findNode(after, name).misplaced !== undefined) return true
      return listQuorumIds(before.nodes).some(id => id !== misplaced.member.clusterId)
    })
  }
}

/** Exempt: a pod with a misplaced member of the cluster that serves, which waits for its own volume. */
export const IDLE_PODS_JOIN: Guarantee = {
  text: 'once a cluster serves, the pods with other data join it',
  holdsWhenSettled (world) {
    const [servingId] = listQuorumIds(world.nodes)
    if (!isAllUp(world) || servingId === undefined) return true
    const isWaiting = (node: Node): boolean => hasOtherData(node) && !hasMember(node)
    return world.nodes.filter(isWaiting).every(({ misplaced }) => misplaced?.member.clusterId === servingId)
  }
}

/** Exempt: the data of a bootstrap that has never served. */
export const NO_SECOND_BOOTSTRAP: Guarantee = {
  text: 'no pod bootstraps while a volume has data',
  holdsAcross (before, step, after) {
    const isBootstrap = step.actor === 'pod' && after.truths.length > before.truths.length
    if (!isBootstrap) return true
    if (before.nodes.some(hasOtherData)) return false
    return before.nodes.filter(hasMember).every(({ member }) => member.stage === 'bootstrapped')
  }
}

/**
 * If the fenced pods are a minority, `member unfence` has to precede the restore. Exempt: no volume or backup has data,
 * but the claim or the Secret says that there has been a cluster.
 */
export const A_REMEDY_WORKS: Guarantee = {
  text: 'with every pod up, a cluster serves, at the latest after `member unfence` or a restore without --force',
  holdsWhenSettled (world, rules) {
    if (!isAllUp(world) || hasAnyQuorum(world)) return true
    const hasData = world.backup !== undefined || world.nodes.some(node => hasMember(node) || hasOtherData(node))
    const hasTrace = world.claim?.state === 'closed' || world.secretId !== undefined
    if (!hasData && hasTrace) return true
    if (canRestore(world, rules)) return true
    // The refusal says to delete a claim that is outdated.
    const { claim, truths } = world
    const isClaimBogus = claim?.state === 'closed' && !truths.some(({ clusterId }) => clusterId === claim.clusterId)
    const withoutClaim = isClaimBogus ? settle({ ...world, claim: undefined }, rules) : undefined
    if (withoutClaim !== undefined && canRestore(withoutClaim, rules)) return true
    return [...listUnfenceCommands(world, rules)].some(unfence => {
      const unfenced = settle(takeStep(world, unfence), rules)
      return unfenced !== undefined && (hasAnyQuorum(unfenced) || canRestore(unfenced, rules))
    })
  }
}

function canRestore (world: World, rules: Rules): boolean {
  const modes = RESTORE_MODES.filter(mode => mode !== 'restore --force')
  const restores = [
    ...listRerunCommands(world, rules, modes),
    ...world.nodes.flatMap(node => [...listRestoreCommands(world, rules, node, modes)])
  ]
  return restores.some(restore => leadsToQuorum(world, rules, restore))
}

/** Exempt: a member whose import is outdated, which also needs `member keep`. */
export const UNFENCE_WORKS: Guarantee = {
  text: 'with every pod up and no cluster serving, `member unfence` in any pod of a majority starts its cluster',
  holdsWhenSettled (world, rules) {
    if (!isAllUp(world) || hasAnyQuorum(world)) return true
    const isCurrent = ({ member }: NodeWithMember): boolean => member.isOutdated !== true
    const candidates = world.nodes.filter(hasMember)
      .filter(node => isMajority(listPeers(world, node).filter(isCurrent)))
    return [...listUnfenceCommands(world, rules, candidates)].every(remedy => leadsToQuorum(world, rules, remedy))
  }
}

function leadsToQuorum (world: World, rules: Rules, remedy: Step): boolean {
  const settled = settle(takeStep(world, remedy), rules)
  return settled !== undefined && hasAnyQuorum(settled)
}

export const FENCING = [
  ONLY_COMMANDS_STOP, NOT_KEPT_DOWN, SUPERSEDED_STOPS, RESTORE_NEEDS_EVIDENCE, NOTICE_LEAVES_A_CLUSTER,
  ALERT_ENDS_WITH_QUORUM
]

export const HOST_PROMISES = [...FENCING, A_CLUSTER_SERVES, COPY_NEVER_PASSES, OWN_BACKUP_REPLACES]

export const ROTATION_PROMISES = [
  ...HOST_PROMISES.filter(promise => promise !== SUPERSEDED_STOPS),
  ROTATION_KEEPS_FENCES, SPLIT_BRAIN_IS_REPORTED, EARLIER_RESTORE_IS_FOUND, RETIRED_CA_STAYS_OUT,
  ROTATION_ALLOWS_RECOVERY, FENCE_USES_EVERY_KEY
]

export const POD_PROMISES = [
  ...FENCING, ONE_SERVICE, NOTHING_UNSIGNED_STOPS, LAST_COPY_STAYS, NO_SECOND_BOOTSTRAP, A_REMEDY_WORKS, UNFENCE_WORKS,
  COPY_NEVER_PASSES, OWN_BACKUP_REPLACES, MISPLACED_DATA_STAYS, IDLE_PODS_JOIN, OUTDATED_IMPORT_WAITS
]
