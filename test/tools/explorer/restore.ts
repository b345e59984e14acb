/** Models `lockkeeper restore` in three steps: it stages a cluster, starts it, and checks that it is the only one. */
import { listLineage, selectHistory } from '../../../src/cluster/restore/copy-rules.ts'
import type { ClusterTraits } from '../../../src/cluster/restore/copy-rules.ts'
import { listForeignIds, NO_ARBITER_FACTS } from '../../../src/cluster/restore/rules.ts'
import type { RestoreConsent, RestoreFacts, Rival } from '../../../src/cluster/restore/rules.ts'
import { isOutsideRelease } from '../../../src/platforms/kubernetes/pod.ts'
import { assessRelease } from '../../../src/platforms/kubernetes/restore-rules.ts'
import type { ReleaseFacts } from '../../../src/platforms/kubernetes/restore-rules.ts'
import { chooseSigning } from './authorities.ts'
import { chooseCluster, fenceByCommand, findMember, issueNotices, sendOrders } from './fencing.ts'
import { listRestatedIdle } from './pods.ts'
import type { Rules } from './rules.ts'
import { surveyClusters } from './survey.ts'
import type { Surveyed } from './survey.ts'
import { currentCa, toStandIn, TRUSTS } from './trust.ts'
import type { CaName, TrustName } from './trust.ts'
import { ORIGINAL_ID, ORIGINAL_PREDECESSOR_ID, PEER_DOMAIN, toVoterUrl } from './volumes.ts'
import {
  addCluster, advanceTime, createMember, findNode, hasMember, nextClusterId, publish, readClock, signNotice, toUrl,
  union
} from './world.ts'
import type {
  Data, KnownTarget, Member, Node, NodeWithMember, Notice, Origin, RestoreRecord, Step, World
} from './world.ts'

export type RestoreMode = 'restore' | 'restore --assume-lost' | 'restore --force'

/** In order of consent. */
export const RESTORE_MODES: readonly RestoreMode[] = ['restore', 'restore --assume-lost', 'restore --force']

const CONSENTS: Record<RestoreMode, Omit<RestoreConsent, 'namedIds'>> = {
  'restore': { isForced: false, assumedLost: [] },
  'restore --assume-lost': { isForced: false, assumedLost: 'all' },
  'restore --force': { isForced: true, assumedLost: [] }
}

/** An operator who forces a restore also names every foreign cluster, which is the most that a restore may stop. */
function toConsent (mode: RestoreMode, facts: RestoreFacts): RestoreConsent {
  const consent = CONSENTS[mode]
  return { ...consent, namedIds: consent.isForced ? listForeignIds(facts) : [] }
}

/** Pods never rotate their CA. */
const POD_CA = toStandIn('old')

/** `decideRestore` would be too slow with real CAs. It gets these, which differ only if it objects to the real ones. */
const CAS = { ca: toStandIn('old'), clusterCa: undefined }
const OTHER_CAS = { ca: toStandIn('complete'), clusterCa: undefined }

function toTarget ({ clusterId, voters, trust }: Data): KnownTarget {
  return { clusterId, peerUrls: voters.map(toUrl), trust }
}

function readClaimedId ({ claim }: World): string | undefined {
  return claim?.state === 'closed' ? claim.clusterId : undefined
}

/** Kubernetes counts a pod as ready only while it hears from the pod's node. */
function readRelease (world: World, rules: Rules): ReleaseFacts {
  return {
    podUrls: world.nodes.map(({ name }) => toUrl(name)),
    idleUrls: listRestatedIdle(world, rules).map(toUrl),
    claimedId: readClaimedId(world),
    secretId: world.secretId,
    caCert: POD_CA.cert,
    readyPods: world.nodes.filter(({ hasQuorum, reachesApi }) => hasQuorum && reachesApi).length
  }
}

/** What a restore starts from. */
interface Source {
  readonly description: string
  readonly format: 'archive' | 'local'
  readonly trust: TrustName
  /** Undefined if its cluster is not superseded. */
  readonly data: Data | undefined
  /** The members that the data of another etcd lists. */
  readonly foreignMembers?: readonly string[]
  /** True if a backup of this world's own clusters was taken for a copy. */
  readonly isMistakenCopy?: boolean
}

const IMPORT: Source = {
  description: 'the data of another etcd',
  format: 'local',
  trust: 'old',
  data: undefined,
  foreignMembers: [toUrl('old')]
}

function toTraits ({ clusterId, voters, published, trust }: Data, members = voters.map(toVoterUrl)): ClusterTraits {
  return { lineage: listLineage(clusterId, published), members, caCert: currentCa(trust), externalUrl: undefined }
}

function isOutsideOfRelease (peerUrl: string): boolean {
  return isOutsideRelease(PEER_DOMAIN, peerUrl)
}

/** Returns the member that a restore replaces and supersedes. */
function readLocal (rules: Rules, { member, misplaced }: Node): Readonly<Member> | undefined {
  if (misplaced === undefined) return member
  const source = toTraits(misplaced.member, [misplaced.peerUrl])
  const decision = rules.decideCopy({ source, own: undefined, isOutside: isOutsideOfRelease })
  return decision.kind === 'copy' ? undefined : misplaced.member
}

function toOwnTraits (local: Readonly<Member>): ClusterTraits {
  const traits = toTraits(local)
  const successorIds = local.fence === undefined ? [] : [local.fence.notice.supersededBy]
  const pendingIds = local.record?.targets.map(({ clusterId }) => clusterId) ?? []
  return { ...traits, lineage: [...traits.lineage, ...successorIds, ...pendingIds] }
}

function admitBackup ({ platform }: World, rules: Rules, node: Node, backup: Data): Source {
  const local = readLocal(rules, node)
  const isOutside = platform === 'pods' ? isOutsideOfRelease : () => false
  const decision = rules.decideCopy({ source: toTraits(backup), own: local && toOwnTraits(local), isOutside })
  const archive = { description: `a backup of ${backup.clusterId}`, format: 'archive', trust: backup.trust } as const
  if (decision.kind === 'replace') return { ...archive, data: backup }
  return { ...archive, data: undefined, isMistakenCopy: backup.clusterId !== ORIGINAL_ID }
}

function * listSources (world: World, rules: Rules, node: Node): Generator<Source> {
  const { member, misplaced, hasForeignData } = node
  if (world.backup !== undefined) yield admitBackup(world, rules, node, world.backup)
  if (member?.isOutdated === true) {
    yield IMPORT
  } else if (member?.stage === 'member') {
    yield { description: 'its own data', format: 'local', trust: member.trust, data: member }
  } else if (misplaced !== undefined) {
    const description = `the data of ${misplaced.peerUrl}`
    yield { description, format: 'local', trust: misplaced.member.trust, data: readLocal(rules, node) }
  } else if (member === undefined && hasForeignData) {
    yield IMPORT
  }
}

interface Facts extends RestoreFacts {
  readonly clusters: readonly Surveyed[]
}

function gatherFacts (world: World, rules: Rules, node: Node, source: Source, known: readonly KnownTarget[]): Facts {
  const local = readLocal(rules, node)
  const hasCaMismatch = local !== undefined && rules.hasCaMismatch(source.trust, local.trust)
  const survey = { clusters: surveyClusters(world, node, known), ownUrls: [toUrl(node.name)] }
  return {
    ...survey,
    unverifiedUrls: [],
    source: { format: source.format, clusterId: source.data?.clusterId, cas: CAS },
    local: local && { ...toTarget(local), ca: toStandIn(local.trust), cas: hasCaMismatch ? OTHER_CAS : CAS },
    snapshotMembers: source.foreignMembers ?? [],
    arbiter: world.platform === 'pods' ? assessRelease(readRelease(world, rules), survey) : NO_ARBITER_FACTS,
    isSpare: local === undefined,
    rejoinRemedy: 'rejoin'
  }
}

/** Lists the restores on a node that would proceed. */
export function * listRestoreCommands (
  world: World, rules: Rules, node: Node, modes: readonly RestoreMode[]
): Generator<Step> {
  const { name } = node
  if (!node.isOn || !node.reachesApi || node.command !== undefined) return
  for (const source of listSources(world, rules, node)) {
    const local = readLocal(rules, node)
    const known = [source.data, local].filter(data => data !== undefined).map(toTarget)
    const facts = gatherFacts(world, rules, node, source, known)
    const plan = planRestore(rules, source, local, known, facts)
    const fencedIds = [...facts.clusters, ...plan.published].map(({ clusterId }) => clusterId)
    for (const mode of modes) {
      const consent = toConsent(mode, facts)
      if (rules.decideRestore(facts, consent).kind === 'refuse') continue
      yield {
        label: `\`${mode}\` on ${name} creates ${nextClusterId(world)} from ${source.description}`,
        ...mode === 'restore' && { supersedesOnEvidence: facts.clusters.map(({ clusterId }) => clusterId) },
        actsAsOriginal: fencedIds.includes(ORIGINAL_ID) || fencedIds.includes(ORIGINAL_PREDECESSOR_ID),
        sparesOwnCluster: source.isMistakenCopy === true,
        restores: { name, source: source.trust },
        apply: next => { stage(next, findNode(next, name), plan, consent.isForced) }
      }
    }
  }
}

/** The source's notices are still delivered. Those of the replaced member are only kept. */
function inheritNotices (source: Data | undefined, local: Data | undefined): Notice[] {
  const inherited = source?.published ?? []
  const history = (selectHistory(local?.published ?? []) as Notice[])
    .filter(({ clusterId }) => !inherited.some(other => other.clusterId === clusterId))
    .map(notice => signNotice({ ...notice, recipients: [] }))
  return [...inherited, ...history].sort((a, b) => a.clusterId.localeCompare(b.clusterId))
}

interface Plan extends Pick<Data, 'published' | 'trust'> {
  readonly record: Omit<RestoreRecord, 'predecessorId'>
  readonly origin: Origin
}

/** Models `buildSpec` in src/cluster/restore/plan.ts. */
function planRestore (
  rules: Rules, source: Source, local: Data | undefined, known: readonly KnownTarget[], facts: Facts
): Plan {
  const { trust, caChange } = rules.chooseCas(source.trust, local?.trust)
  const hasNewCa = caChange !== 'none'
  const trustedUrls = hasNewCa ? known.flatMap(({ peerUrls }) => peerUrls) : undefined
  const targets = rules.listTargets(facts, trustedUrls)
    .map(({ clusterId, peerUrls, ca }) => ({ clusterId, peerUrls, signer: ca.key as CaName }))
  const surveyed = facts.clusters.map(({ clusterId, peerUrls, trust }) => ({ clusterId, peerUrls, trust }))
  const recordSigner = currentCa(trust)
  const published = inheritNotices(source.data, local)
    .map(notice => notice.recordSigner === recordSigner ? notice : signNotice({ ...notice, recordSigner }))
  const origin = {
    clusterIds: union(known.map(({ clusterId }) => clusterId)),
    cas: union(known.flatMap(each => TRUSTS[each.trust].held)) as CaName[]
  }
  return { trust, published, record: { known: surveyed, targets, hasNewCa }, origin }
}

/** A host issues its notices now. A pod does when it takes the claim. */
function stage (world: World, node: Node, { trust, published, record, origin }: Plan, isForced: boolean): void {
  const clusterId = addCluster(world, world.hasRotation ? origin : undefined)
  const data = { clusterId, voters: [node.name], published, trust }
  node.misplaced = undefined
  node.member = createMember(data, world.platform === 'pods' ? 'restored' : 'member')
  node.member.record = { ...record, predecessorId: readClaimedId(world) }
  node.command = { phase: 'staged', isForced }
  if (world.platform === 'pods') return
  publish(node.member, issueNotices(world, node, record.targets))
}

/** Lists the reruns of a restore that was interrupted in a pod before it had the claim. */
export function * listRerunCommands (world: World, rules: Rules, modes: readonly RestoreMode[]): Generator<Step> {
  for (const node of world.nodes.filter(hasMember)) {
    const { name, member } = node
    if (member.isOutdated === true) continue
    if (member.stage !== 'restored' || !node.isOn || !node.reachesApi || node.command !== undefined) continue
    const source = { description: 'its own data', format: 'local', trust: member.trust, data: member } as const
    const facts = gatherFacts(world, rules, node, source, member.record!.known)
    for (const mode of modes) {
      const consent = toConsent(mode, facts)
      if (rules.decideRestore(facts, consent).kind === 'refuse') continue
      yield {
        label: `\`${mode}\` runs again on ${name}`,
        ...mode === 'restore' && { supersedesOnEvidence: facts.clusters.map(({ clusterId }) => clusterId) },
        apply: next => { findNode(next, name).command = { phase: 'staged', isForced: consent.isForced } }
      }
    }
  }
}

/** Lists the steps that the running restores can take, if they have waited this long for their rivals. */
export function * listRestoreSteps (world: World, rules: Rules, waitedMs: number): Generator<Step> {
  for (const node of world.nodes.filter(hasMember)) {
    if (node.command === undefined) continue
    if (node.command.phase === 'started') yield * finish(world, rules, node, waitedMs)
    else if (world.platform === 'hosts') yield startOnHost(node)
    else if (node.reachesApi) yield takeClaim(world, rules, node)
  }
}

function commandStep ({ name }: Node, action: string, apply: (next: World, node: Node) => void): Step {
  const label = `the restore on ${name} ${action}`
  return { label, actor: 'command', apply: next => { apply(next, findNode(next, name)) } }
}

function startOnHost (restored: NodeWithMember): Step {
  const { clusterId, record } = restored.member
  const { isForced } = restored.command!
  const action = isForced ? `stops the members that it reaches, and starts ${clusterId}` : `starts ${clusterId}`
  return commandStep(restored, action, (next, node) => {
    node.command = { phase: 'started', isForced }
    if (!isForced) return
    // The old cluster may have served since the data was staged.
    const notices = issueNotices(next, node, record!.targets)
    publish(findMember(next, node.name), notices)
    sendOrders(next, node, notices)
  })
}

function takeClaim (world: World, rules: Rules, restored: NodeWithMember): Step {
  const { clusterId } = restored.member
  const { targets, predecessorId } = restored.member.record!
  const { isForced } = restored.command!
  const stored = targets.map(target => ({ ...target, ca: POD_CA, servers: [] }))
  const record = { clusterId, predecessorId, targets: stored }
  if (!rules.canTakeClaim(record, readClaimedId(world))) {
    return commandStep(restored, 'fails, because the claim has moved on', (_, node) => { node.command = undefined })
  }
  return commandStep(restored, `takes the claim for ${clusterId}, and stops the pods that it reaches`, (next, node) => {
    const notices = issueNotices(next, node, targets)
    publish(findMember(next, node.name), notices)
    chooseCluster(next, clusterId, notices)
    findMember(next, node.name).stage = 'member'
    sendOrders(next, node, notices)
    node.command = { phase: 'started', isForced }
  })
}

function * finish (world: World, rules: Rules, restored: NodeWithMember, waitedMs: number): Generator<Step> {
  const { name, member: { clusterId, fence, record } } = restored
  const { isForced } = restored.command!
  if (fence !== undefined) yield commandStep(restored, 'fails, because its member is fenced', endRestore)
  if (!restored.isRunning) return

  const { known, targets, hasNewCa } = record!
  const knownUrls = known.flatMap(({ peerUrls }) => peerUrls)
  const clusters = surveyClusters(world, restored, known, knownUrls).filter(cluster => cluster.clusterId !== clusterId)
  const fencedIds = targets.map(target => target.clusterId)
  const decision = rules.decideFinish({
    rivals: rules.findRivals({ clusters, unverifiedUrls: [] }, clusterId, isForced),
    ownPeerUrl: toUrl(name),
    fencedIds,
    forcedIds: isForced ? fencedIds : [],
    waitedMs,
    hasNewCa,
    isChosen: world.platform === 'pods'
  })
  if (decision.kind === 'finish') {
    yield commandStep(restored, 'succeeds', endRestore)
  } else if (decision.kind === 'report') {
    yield commandStep(restored, `fails, and reports ${decision.rival.clusterId!}`, endRestore)
  } else if (decision.kind === 'yield') {
    const { rival } = decision
    yield commandStep(restored, `yields to ${rival.clusterId!}`, (next, node) => { yieldTo(next, node, rival) })
  }
}

function endRestore (world: World, node: Node): void {
  findMember(world, node.name).record = undefined
  node.command = undefined
}

function yieldTo (world: World, node: Node, rival: Rival): void {
  const member = findMember(world, node.name)
  advanceTime(world)
  const ca = currentCa(member.trust)
  fenceByCommand(member, signNotice({
    ...chooseSigning(ca, ca),
    clusterId: member.clusterId,
    supersededBy: rival.clusterId!,
    peerUrl: rival.url,
    issuedAt: new Date(readClock(world, node)).toISOString(),
    recipients: []
  }))
  endRestore(world, node)
}
