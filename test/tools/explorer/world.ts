/**
 * The state of the model. Steps change a copy of it, so arrays and notices are shared, and never changed in place.
 *
 * Time is a rank: it advances only when a command issues notices, because the rules only compare times with those.
 */
import type { FenceNotice } from '../../../src/member/api/fence-schemas.ts'
import { lastIssueTimeMs, latestPastMs, MAX_CLOCK_SKEW_MS, NEVER } from '../../../src/member/fencing/rules.ts'
import type { Fence } from '../../../src/member/fencing/rules.ts'
import type { Claim } from '../../../src/platforms/kubernetes/claim.ts'
import type { Signing } from './authorities.ts'
import { canConnect, currentCa } from './trust.ts'
import type { CaName, TrustName } from './trust.ts'

const START_MS = 1_000_000
/** Leaves room for the millisecond that `timeAfter` adds. */
const TICK_MS = 10
/** Longer than any history, and than the skew that is tolerated. */
export const SKEW_MS = 2 * MAX_CLOCK_SKEW_MS

/** A notice, with what its publisher stores beside it. */
export interface Notice extends Omit<FenceNotice, 'hasNewCa'>, Signing {
  /** The nodes to which servers send it. */
  readonly recipients: readonly string[]
}

/** What a backup contains. etcd replicates all but `trust`. */
export interface Data {
  readonly clusterId: string
  voters: readonly string[]
  /** The notices against one cluster are one record. They differ in their signer. */
  published: readonly Notice[]
  trust: TrustName
}

/** A cluster that a restore supersedes. */
export interface Target {
  readonly clusterId: string
  readonly peerUrls: readonly string[]
}

/** A cluster, and the CAs with which a restore queries it. */
export interface KnownTarget extends Target {
  readonly trust: TrustName
}

/** A cluster, and one of the keys with which it is fenced. */
export interface KeyedTarget extends Target {
  readonly signer: CaName
}

export interface RestoreRecord {
  readonly known: readonly KnownTarget[]
  readonly targets: readonly KeyedTarget[]
  readonly hasNewCa: boolean
  readonly predecessorId: string | undefined
}

/** What is on a disk. */
export interface Member extends Data {
  /** In a pod, a new cluster is `bootstrapped` or `restored` until it first starts. */
  stage: 'member' | 'bootstrapped' | 'restored'
  fence: Fence | undefined
  servedAtMs: number
  /** True if the other etcd on its volume has run since this member was created. */
  isOutdated?: boolean
  /** True if its data shows that a member has finished the rotation. */
  knowsOfFinish?: boolean
  /** Kept until the restore has finished. */
  record: RestoreRecord | undefined
}

/** The member of another pod, on this pod's volume. It never changes there. */
export interface Misplaced {
  readonly peerUrl: string
  readonly member: Readonly<Member>
}

/** A `restore` command in progress. */
export interface Command {
  readonly phase: 'staged' | 'started'
  readonly isForced: boolean
}

/** A host or a pod. */
export interface Node {
  readonly name: string
  isOn: boolean
  /** The isolated nodes reach each other, but not the rest. */
  isIsolated: boolean
  reachesApi: boolean
  /** False if etcd exits at every start, as without its address. The server runs regardless. */
  canStart: boolean
  skewMs: number
  member: Member | undefined
  /** Set only if there is no `member`. */
  misplaced: Misplaced | undefined
  /** True if the volume also has the data of another etcd. */
  hasForeignData: boolean
  /** The disk at the time of the snapshot. */
  snapshot: Readonly<Member> | undefined
  command: Command | undefined
  isRunning: boolean
  hasQuorum: boolean
  /** True if it has had quorum for the last minute. */
  isServing: boolean
}

/** What has really happened to a cluster. Only the promises read it. */
export interface Truth {
  readonly clusterId: string
  /** The last time that any member served, issued a notice or was unfenced. */
  anyServedAtMs: number
  /** The last time that a majority served, or issued a notice. */
  majorityServedAtMs: number
  /** Set if a restore has created it after a rotation began. */
  readonly origin: Origin | undefined
}

/** What a restore had to work with. */
export interface Origin {
  /** The clusters of its source and of its host. */
  readonly clusterIds: readonly string[]
  /** The CAs whose keys were in either. */
  readonly cas: readonly CaName[]
}

export interface World {
  readonly platform: 'hosts' | 'pods'
  readonly nodes: readonly Node[]
  nowMs: number
  backup: Readonly<Data> | undefined
  claim: Claim | undefined
  /** An earlier version of the claim, which a tool may put back. */
  claimCopy: Claim | undefined
  /** The cluster whose token is in the join Secret. */
  secretId: string | undefined
  /** One for each cluster that was ever created. */
  truths: readonly Truth[]
  /** True once a disk has been lost or rolled back. */
  hasLostData: boolean
  /** True once `member unfence` has run on a host. */
  hasUndo: boolean
  /** True once a rotation has begun. */
  hasRotation: boolean
}

/** Something that can happen next. */
export interface Step {
  readonly label: string
  /** Who takes a step that needs no operator. */
  readonly actor?: 'server' | 'pod' | 'command'
  /** Set if the step starts a restore that has neither --assume-lost nor --force. */
  readonly supersedesOnEvidence?: readonly string[]
  /** The clusters that a command reports as stopped, without --assume-lost. */
  readonly claimsStopped?: readonly string[]
  /** True if the step runs the member of another pod, or fences on behalf of or against a copy's original. */
  readonly actsAsOriginal?: boolean
  /** True if the step restores a backup of one of this world's clusters as a copy. */
  readonly sparesOwnCluster?: boolean
  /** Set if the step starts a restore: the node, and what its source trusts. */
  readonly restores?: { readonly name: string, readonly source: TrustName }
  /** Set if the step is a `fence` command: the node, and the cluster to stop. */
  readonly fences?: { readonly name: string, readonly clusterId: string }
  readonly apply: (next: World) => void
}

export type NodeWithMember = Node & { member: Member }

// Construction

/** Returns nodes that are up and have empty disks. */
export function createWorld (platform: World['platform'], names: readonly string[]): World {
  const nodes = names.map(name => ({
    name,
    isOn: true,
    isIsolated: false,
    reachesApi: true,
    canStart: true,
    skewMs: 0,
    member: undefined,
    misplaced: undefined,
    hasForeignData: false,
    snapshot: undefined,
    command: undefined,
    isRunning: false,
    hasQuorum: false,
    isServing: false
  }))
  return {
    platform,
    nodes,
    nowMs: START_MS,
    backup: undefined,
    claim: undefined,
    claimCopy: undefined,
    secretId: undefined,
    truths: [],
    hasLostData: false,
    hasUndo: false,
    hasRotation: false
  }
}

/** Returns a member that has not served yet. */
export function createMember (data: Data, stage: Member['stage'] = 'member'): Member {
  const { clusterId, voters, published, trust } = data
  return { clusterId, voters, published, trust, stage, fence: undefined, servedAtMs: NEVER, record: undefined }
}

/** Returns the ID of the next cluster: A, B, C and so on. */
export function nextClusterId ({ truths }: World): string {
  return String.fromCharCode('A'.charCodeAt(0) + truths.length)
}

/** Registers a new cluster, and returns its ID. */
export function addCluster (world: World, origin?: Origin): string {
  const clusterId = nextClusterId(world)
  world.truths = [...world.truths, { clusterId, anyServedAtMs: NEVER, majorityServedAtMs: NEVER, origin }]
  return clusterId
}

/** Returns a notice. Its signer says who obeys it, and the signature only identifies it. */
export function signNotice (unsigned: Omit<Notice, 'signature'>): Notice {
  const { clusterId, supersededBy, peerUrl, issuedAt, recipients, signer, recordSigner, hasNewCa } = unsigned
  const keys = [signer, recordSigner, Number(hasNewCa)]
  const signature = [clusterId, supersededBy, Date.parse(issuedAt), peerUrl, ...keys, ...recipients].join(' ')
  return { clusterId, supersededBy, peerUrl, issuedAt, recipients, signer, recordSigner, hasNewCa, signature }
}

// Queries

export function findNode ({ nodes }: World, name: string): Node {
  return nodes.find(node => node.name === name)!
}

export function findTruth ({ truths }: World, clusterId: string): Truth {
  return truths.find(truth => truth.clusterId === clusterId)!
}

export function hasMember (node: Node): node is NodeWithMember {
  return node.member !== undefined
}

export function areLinked (a: Node, b: Node): boolean {
  return a.isOn && b.isOn && a.isIsolated === b.isIsolated
}

/** Lists the nodes with data that a node can reach, including itself. */
export function listReachable ({ nodes }: World, from: Node): NodeWithMember[] {
  return nodes.filter(hasMember).filter(node => areLinked(from, node))
}

/** Lists the members of a node's cluster that it can reach, including its own. */
export function listPeers (world: World, from: NodeWithMember): NodeWithMember[] {
  const { clusterId } = from.member
  const isPeer = (node: Node): node is NodeWithMember => node.member?.clusterId === clusterId && areLinked(from, node)
  return world.nodes.filter(isPeer)
}

/** Lists the running members of a node's cluster that it can reach, and to which a holder of `trust` can connect. */
export function listConnected (world: World, from: NodeWithMember, trust: TrustName): NodeWithMember[] {
  return listPeers(world, from).filter(peer => peer.isRunning && canConnect(trust, peer.member.trust))
}

export function isMajority (nodes: readonly NodeWithMember[]): boolean {
  const voterCount = Math.max(0, ...nodes.map(({ member }) => member.voters.length))
  return 2 * nodes.length > voterCount
}

/** Lists the clusters that have quorum on any of the nodes. */
export function listQuorumIds (nodes: readonly Node[]): string[] {
  return union(nodes.filter(hasMember).filter(node => node.hasQuorum).map(({ member }) => member.clusterId))
}

export function readClock (world: World, node: Node): number {
  return world.nowMs + node.skewMs
}

/** Returns the sorted values, without duplicates. */
export function union (...lists: ReadonlyArray<readonly string[]>): string[] {
  const values = new Set<string>()
  for (const list of lists) for (const value of list) values.add(value)
  return [...values].sort()
}

/** A node's name stands for its peer URL. */
export function toUrl (name: string): string {
  return `https://${name}`
}

export function toName (url: string): string {
  return url.slice('https://'.length)
}

// Changes

export function advanceTime (world: World): void {
  world.nowMs += TICK_MS
}

/** Adds notices to a member's data. It holds one record for each superseded cluster, dated by its first notice. */
export function publish (data: Data, notices: readonly Notice[], { winsTies = false } = {}): void {
  for (const { clusterId, issuedAt } of notices) {
    const current = data.published.find(notice => notice.clusterId === clusterId)
    const isTie = current?.issuedAt === issuedAt
    const isNewer = current === undefined || current.issuedAt < issuedAt
    if (!isNewer && !(isTie && winsTies)) continue
    const others = data.published.filter(notice => notice.clusterId !== clusterId)
    const record = notices.filter(notice => notice.clusterId === clusterId)
    data.published = [...others, ...record].sort((a, b) => a.clusterId.localeCompare(b.clusterId))
  }
}

/** Returns the world after a step, and after what etcd does at once in response. */
export function takeStep (world: World, step: Pick<Step, 'apply'>): World {
  const next = {
    ...world,
    nodes: world.nodes.map(node => ({ ...node, member: node.member && { ...node.member } })),
    truths: world.truths.map(truth => ({ ...truth }))
  }
  step.apply(next)
  for (const node of next.nodes) updateProcess(next, node)
  for (const node of next.nodes) updateQuorum(next, node)
  return next
}

/** A host starts its member whenever it may. A pod does so in a step of its own. */
function updateProcess ({ platform }: World, node: Node): void {
  const mayRun = node.isOn && hasMember(node) && node.member.fence === undefined && node.command?.phase !== 'staged'
  if (!mayRun || !node.canStart) node.isRunning = false
  else if (platform === 'hosts') node.isRunning = true
}

/** A member with quorum catches up with its peers. One that is serving also advances its service record. */
function updateQuorum (world: World, node: Node): void {
  const peers = hasMember(node) && node.isRunning ? listConnected(world, node, node.member.trust) : []
  node.hasQuorum = isMajority(peers)
  node.isServing &&= node.hasQuorum
  if (!hasMember(node) || !node.hasQuorum) return

  const { member } = node
  for (const { member: peer } of peers) {
    if (peer.voters.length > member.voters.length) member.voters = peer.voters
    copyRecords(member, peer)
    if (peer.knowsOfFinish === true) member.knowsOfFinish = true
  }
  if (!node.isServing) return
  member.servedAtMs = latestPastMs([member.servedAtMs, readClock(world, node)], readClock(world, node))
  const truth = findTruth(world, member.clusterId)
  truth.anyServedAtMs = world.nowMs
  if (isMajority(peers.filter(peer => peer.isServing))) truth.majorityServedAtMs = world.nowMs
}

/** Models `syncFenceState`. The first member to finish a rotation puts its records in etcd, in place of the others'. */
function copyRecords (member: Member, peer: Member): void {
  const authentic = peer.published.filter(({ recordSigner }) => recordSigner === currentCa(member.trust))
  publish(member, authentic, { winsTies: member.trust === 'started' && peer.trust === 'finished' })
  const strays = peer.published.filter(each => !authentic.includes(each) && each.signer === currentCa(member.trust))
  member.servedAtMs = Math.max(member.servedAtMs, lastIssueTimeMs(member.clusterId, strays))
}

// Identity

/** Returns a string that is the same for equal worlds. This takes a fraction of the time and space of JSON. */
export function toKey (world: World): string {
  const { nodes, nowMs, backup, claim, claimCopy, secretId, truths, hasLostData, hasUndo, hasRotation } = world
  return [
    nodes.map(nodeKey).join('\n'),
    nowMs,
    backup && dataKey(backup),
    claim && claimKey(claim),
    claimCopy && claimKey(claimCopy),
    secretId,
    truths.map(truthKey).join(),
    hasLostData,
    hasUndo,
    hasRotation
  ].join('|')
}

function truthKey ({ anyServedAtMs, majorityServedAtMs, origin }: Truth): string {
  const originKey = origin === undefined ? '' : JSON.stringify(origin)
  return `${anyServedAtMs} ${majorityServedAtMs} ${originKey}`
}

function nodeKey (node: Node): string {
  const { isOn, isIsolated, reachesApi, canStart, isRunning, isServing, skewMs, member, snapshot, command } = node
  const flags = [isOn, isIsolated, reachesApi, canStart, isRunning, isServing].map(Number).join('')
  const commandKey = command === undefined ? '' : `${command.phase} ${command.isForced}`
  const otherKey = `${node.misplaced?.peerUrl ?? ''} ${memberKey(node.misplaced?.member)} ${node.hasForeignData}`
  return `${flags};${skewMs};${memberKey(member)};${memberKey(snapshot)};${commandKey};${otherKey}`
}

function memberKey (member: Member | undefined): string {
  if (member === undefined) return ''
  const { stage, fence, servedAtMs, record, isOutdated = false, knowsOfFinish = false } = member
  const fenceKey = fence === undefined ? '' : `${fence.cause} ${fence.notice.signature}`
  const recordKey = record === undefined ? '' : JSON.stringify(record)
  return `${dataKey(member)}/${stage}/${fenceKey}/${servedAtMs}/${recordKey}/${isOutdated}/${knowsOfFinish}`
}

function dataKey ({ clusterId, voters, published, trust }: Data): string {
  return `${clusterId}/${voters.join()}/${noticesKey(published)}/${trust}`
}

function claimKey (claim: Claim): string {
  const statements = claim.idlePods.map(({ name, uid, isEmpty }) => `${name} ${uid} ${isEmpty}`).sort().join()
  if (claim.state === 'open') return `${claim.founder}/${claim.volumeId}/${statements}`
  return `${claim.clusterId}/${noticesKey(claim.notices)}/${statements}`
}

function noticesKey (notices: readonly FenceNotice[]): string {
  return notices.map(({ signature }) => signature).join()
}
