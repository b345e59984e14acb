/** Decides whether a restore may proceed, and whether it must yield to another cluster. These perform no I/O. */
import type { Message } from '../../lib/message.ts'
import { formatHosts, urlHost } from '../../lib/net.ts'
import type { FenceNotice } from '../../member/api/fence-schemas.ts'
import { couldHaveQuorum } from '../../member/fencing/evidence.ts'
import { describeNotice } from '../../member/fencing/messages.ts'
import { areSuccessive } from '../../pki/trust/trust.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import type { KnownCluster, SurveyedCluster } from './survey.ts'

/** The time for a superseded cluster to obey its notice. */
const FENCE_TIMEOUT_MS = 10_000
/** The time for a concurrent restore on another host to detect this one, and to yield. */
const YIELD_TIMEOUT_MS = 60_000
const QUORUM_RANKS: ReadonlyArray<SurveyedCluster['quorum']> = ['present', 'reported', 'unknown', 'not-found']
const DRILL_HINT = 'To make a copy, and leave the original alone, use --no-fence'

/** What is running at the old members' addresses. Empty for a drill. */
export interface Survey {
  /** The clusters that the restore supersedes. */
  readonly clusters: readonly SurveyedCluster[]
  /** The peer URLs from a plain snapshot at which an unverified server responds. */
  readonly unverifiedUrls: readonly string[]
}

/** What an arbiter adds to the survey. See arbiter.ts. */
export interface ArbiterFacts {
  /** The peer URLs of the nodes that may be members, whatever any member list says. */
  readonly nodeUrls: readonly string[]
  /** The peer URLs of the nodes that have stated that they have no member to run. */
  readonly idleUrls: readonly string[]
  /** The ID of the cluster that the arbiter has currently chosen. */
  readonly chosenId: string | undefined
  /** The arbiter's evidence of a working cluster. Used only if the survey yields no quorum blocker. */
  readonly quorumBlocker: RestoreBlocker | undefined
  /** A refusal that --force does not override. */
  readonly veto: RestoreBlocker | undefined
}

export const NO_ARBITER_FACTS: ArbiterFacts =
  { nodeUrls: [], idleUrls: [], chosenId: undefined, quorumBlocker: undefined, veto: undefined }

type LocalFacts = Pick<LocalCluster, 'clusterId' | 'ca' | 'cas' | 'peerUrls' | 'lacksMemberList'> &
  Partial<Pick<LocalCluster, 'history'>>

export interface RestoreFacts extends Survey {
  readonly source: Pick<RestoreSource, 'format' | 'clusterId' | 'cas' | 'memberListAge' | 'copyReason'>
  readonly local: LocalFacts | undefined
  /** The revision of the local data, if it is known although the local member does not respond. */
  readonly localRevision?: bigint | undefined
  /** The entries in the local WAL that only staging applies. Each can raise the revision by one. */
  readonly uncommittedEntries?: bigint | undefined
  /** The members that a plain snapshot lists. */
  readonly snapshotMembers: readonly string[]
  /** The peer URLs that lead to this member's port on this host. The restore replaces whatever member is there. */
  readonly ownUrls: readonly string[]
  /** Set if the member on this host is a copy. Its peer URL may lead here, but the original is at this client URL. */
  readonly original?: { readonly url: string, readonly isResponding: boolean } | undefined
  readonly arbiter: ArbiterFacts
  /** True if this host has no member, and so could run a drill instead. */
  readonly isSpare: boolean
  /** True if the local member has left its cluster, although its files remain. */
  readonly hasLeft?: boolean
  /** The instruction with which this host joins a working cluster instead. */
  readonly rejoinRemedy: string
}

/** What the operator has allowed. */
export interface RestoreConsent {
  /** Overrides the blockers, and implies that the silent members are lost, except for a protected cluster. */
  readonly isForced: boolean
  /** The foreign clusters that the operator has named, to which `isForced` then applies too. */
  readonly namedIds: readonly string[]
  /** The peer URLs of the silent members that the operator has declared lost. */
  readonly assumedLost: 'all' | readonly string[]
}

export interface RestoreBlocker {
  readonly code:
    | 'ClusterHasQuorum' | 'QuorumUnknown' | 'AlreadyRestored' | 'DataForeign' | 'NewerMemberExists' | 'MembersSilent'
    | 'CannotFence' | 'DataCloned' | 'RevisionUnknown' | 'ClusterNotNamed'
  readonly message: string
}

export type RestoreDecision =
  | ({ readonly kind: 'refuse' } & RestoreBlocker & Omit<Message, 'summary'>)
  /** `silentUrls` lists the members that the restore assumes to be lost. */
  | { readonly kind: 'proceed', readonly overridden: readonly RestoreBlocker[], readonly silentUrls: readonly string[] }

/** Decides whether a restore may proceed. It needs evidence that the old cluster has no quorum, or consent. */
export function decideRestore (facts: RestoreFacts, consent: RestoreConsent): RestoreDecision {
  const { isForced, namedIds, assumedLost } = consent
  const unstoppable = findUnstoppable(facts)
  if (unstoppable !== undefined) return unstoppable
  const blockers = findBlockers(facts)
  const [first] = blockers
  if (first !== undefined && !isForced) {
    // They are reported together, because --force overrides them together.
    const reasons = blockers.map(({ message }) => message).join('.\nAlso, ')
    return { kind: 'refuse', code: first.code, message: `${reasons}. ${describeDrill(facts)}${describeForce(facts)}` }
  }
  const { veto } = facts.arbiter
  if (veto !== undefined) return { kind: 'refuse', ...veto }

  const protectedIds = listProtectedIds(listForeignIds(facts), namedIds)
  const evidence = protectedIds.flatMap(clusterId => describeUse(clusterId, facts) ?? [])
  if (evidence.length > 0) return refuseUnnamed(facts, protectedIds, evidence)

  const silentUrls = findSilentQuorum(facts)
  const undeclaredUrls = isForced ? selectProtectedUrls(silentUrls, protectedIds, facts) : silentUrls
  const areAllLost = assumedLost === 'all' || undeclaredUrls.every(url => assumedLost.includes(url))
  if (areAllLost) return { kind: 'proceed', overridden: blockers, silentUrls }
  const message = `${describeSilence(silentUrls, facts)}. Start them or repair the network, which loses nothing. ` +
    `${describeDrill(facts)}If you have made sure that they are down and will stay down, add --assume-lost`
  return { kind: 'refuse', code: 'MembersSilent', message }
}

/** Refuses while a cluster serves under a CA whose key this host lacks. Even --force would only add a second one. */
function findUnstoppable (facts: RestoreFacts): RestoreDecision | undefined {
  for (const cluster of listDistinctClusters(facts.clusters)) {
    const urls = listUnstoppableUrls(cluster, facts.clusters)
    // One compromised host must not prevent its own lock-out.
    const isCredible = !isOwnCluster(cluster, facts) || cluster.memberLists.some(list => couldHaveQuorum(urls, list))
    if (urls.length === 0 || !isCredible) continue
    return {
      kind: 'refuse',
      code: 'CannotFence',
      message: `cluster ${cluster.clusterId} has quorum, and this host lacks the CA key that could stop it`,
      evidence: [`The unverified servers on ${formatHosts(urls)} report that, as after a rotation or --new-ca`],
      hint: canDrill(facts)
        ? `${DRILL_HINT}. To replace that cluster, restore on one of its nodes`
        : 'To replace that cluster, restore on one of those hosts',
      runbook: '"Restore during or after a rotation" in docs/backup.md'
    }
  }
  return undefined
}

/** Lists the serving hosts of a cluster that obey none of the CAs under which it was surveyed. */
function listUnstoppableUrls ({ clusterId }: SurveyedCluster, clusters: readonly SurveyedCluster[]): string[] {
  const [first = [], ...others] = clusters.filter(cluster => cluster.clusterId === clusterId && cluster.ca.key)
    .map(({ otherCaUrls = [] }) => otherCaUrls)
  const urls = first.filter(url => others.every(list => list.includes(url)))
  return [...new Map(urls.map(url => [urlHost(url), url])).values()]
}

/** A cluster is surveyed once for each of its CAs. Returns the result for each that best shows a quorum. */
export function listDistinctClusters (clusters: readonly SurveyedCluster[]): SurveyedCluster[] {
  const rank = ({ quorum }: SurveyedCluster): number => QUORUM_RANKS.indexOf(quorum)
  const best = new Map<string, SurveyedCluster>()
  for (const cluster of clusters) {
    const other = best.get(cluster.clusterId)
    if (other === undefined || rank(cluster) < rank(other)) best.set(cluster.clusterId, cluster)
  }
  return [...best.values()]
}

/** Lists the foreign clusters: those that the restore can fence, although this host is not their member. */
export function listForeignIds (facts: RestoreFacts): string[] {
  const { clusters } = facts
  const foreign = clusters.filter(cluster => canFence(cluster, clusters) && !isOwnCluster(cluster, facts))
  return [...new Set(foreign.map(({ clusterId }) => clusterId))]
}

/** Lists the protected clusters: the foreign ones that the operator has not named. --force does not apply to them. */
export function listProtectedIds (foreignIds: readonly string[], namedIds: readonly string[]): string[] {
  return foreignIds.filter(clusterId => !namedIds.includes(clusterId))
}

function isOwnCluster ({ clusterId, running }: SurveyedCluster, facts: RestoreFacts): boolean {
  const { local, isSpare, hasLeft, original, arbiter } = facts
  const isMember = !isSpare && hasLeft !== true && original === undefined
  if (isMember && clusterId === local?.clusterId) return true
  if (clusterId === arbiter.chosenId) return true
  // A pod needs no member to belong to its release. A backup's `external-url` can lead out of the release.
  const nodeHosts = arbiter.nodeUrls.map(urlHost)
  return nodeHosts.length > 0 && running.every(({ url }) => nodeHosts.includes(urlHost(url)))
}

/** Returns the evidence that a cluster is still in use, if there is any. Silence is none. */
function describeUse (clusterId: string, facts: RestoreFacts): string | undefined {
  const { clusters, local, original } = facts
  for (const { quorum, running } of clusters.filter(cluster => cluster.clusterId === clusterId)) {
    const hosts = formatHosts(running.map(({ url }) => url))
    if (quorum === 'present') return `Cluster ${clusterId} has quorum (on ${hosts})`
    if (quorum === 'reported') return `An unverified server on ${hosts} reports that cluster ${clusterId} has quorum`
  }
  if (clusterId === local?.clusterId && original?.isResponding === true) {
    return `This host has a copy of a member of cluster ${clusterId}, which is running at ${original.url}`
  }
  const notice = listSuccessorNotices(facts).find(({ supersededBy }) => supersededBy === clusterId)
  return notice && `Cluster ${clusterId} has replaced cluster ${notice.clusterId}, and has any writes since`
}

/** Selects the silent members that belong only to protected clusters. */
function selectProtectedUrls (
  silentUrls: readonly string[], protectedIds: readonly string[], { clusters, local, original }: RestoreFacts
): string[] {
  return silentUrls.filter(url => {
    const owners = clusters.filter(({ clusterId, memberLists }) =>
      url === original?.url ? clusterId === local?.clusterId : memberLists.flat().includes(url))
    return owners.length > 0 && owners.every(({ clusterId }) => protectedIds.includes(clusterId))
  })
}

function refuseUnnamed (facts: RestoreFacts, protectedIds: readonly string[], evidence: string[]): RestoreDecision {
  const options = formatNames(protectedIds, facts).join(' ')
  return {
    kind: 'refuse',
    code: 'ClusterNotNamed',
    message: '--force does not stop a cluster of which this host is not a member',
    evidence,
    hint: `${describeDrill(facts)}To stop it anyway, add ${options}`,
    runbook: '"Replace a cluster from another host" in docs/backup.md'
  }
}

/** Returns the options that name those of the protected clusters for which a forced restore would be refused. */
function formatNames (protectedIds: readonly string[], facts: RestoreFacts): string[] {
  const silentUrls = selectProtectedUrls(findSilentQuorum(facts), protectedIds, facts)
  const isSilent = (clusterId: string): boolean => facts.clusters.some(cluster =>
    cluster.clusterId === clusterId && cluster.memberLists.flat().some(url => silentUrls.includes(url)))
  const refusedIds = protectedIds.filter(id => describeUse(id, facts) !== undefined || isSilent(id))
  return refusedIds.map(clusterId => `--replace-cluster ${clusterId}`)
}

/** On a spare host, the operator may want a copy instead of a recovery. */
function canDrill ({ isSpare, source }: RestoreFacts): boolean {
  return isSpare && source.format !== 'local' && source.copyReason === undefined
}

function describeDrill (facts: RestoreFacts): string {
  return canDrill(facts) ? `${DRILL_HINT}. ` : ''
}

/** Names every cluster that --force would stop, because a blocker may concern only one of them. */
function describeForce (facts: RestoreFacts): string {
  const { clusters, source } = facts
  const options = ['--force', ...formatNames(listForeignIds(facts), facts)].join(' ')
  const stopped = listDistinctClusters(clusters).filter(cluster => canFence(cluster, clusters))
    .map(({ clusterId, peerUrls }) => `cluster ${clusterId} (on ${formatHosts(peerUrls)})`)
  const effect = stopped.length === 0 ? '' : `, which stops ${stopped.join(' and ')}`
  const limit = source.copyReason === undefined ? '' : '. The result is a copy, so the original is left alone'
  return `To restore anyway, use ${options}${effect}${limit}`
}

/** Reports whether this host has a cluster's CA key. A notice lists a successor under its predecessor's CA. */
export function canFence (cluster: SurveyedCluster, clusters: readonly SurveyedCluster[]): boolean {
  const { clusterId, ca } = cluster
  const hasNewCa = clusters.some(({ notice }) => notice?.supersededBy === clusterId && notice.hasNewCa === true)
  const underOwnCa = clusters.find(other => other !== cluster && other.clusterId === clusterId)
  return ca.key !== undefined && (!hasNewCa || underOwnCa?.ca.key !== undefined)
}

/** Explains the risk of restoring while these members are silent. */
export function describeSilence (silentUrls: readonly string[], { source, ownUrls }: RestoreFacts): string {
  const hosts = formatHosts(silentUrls)
  const risk = 'They may be cut off, and still be serving newer data'
  const isOnlyThisHost = silentUrls.every(url => ownUrls.includes(url))
  if (isOnlyThisHost) {
    return `the backup lists only this host (${hosts}), which has no data to confirm that. ` +
      `${describeMemberList(source)}. ${risk}`
  }
  const silence = `the state of the members on ${hosts} is unknown. ${risk}`
  const reliesOnBackup = source.format !== 'local' && source.copyReason === undefined
  return reliesOnBackup ? `${silence}. ${describeMemberList(source)}` : silence
}

/** States the age of a backup's member list, in a sentence without its period. */
export function describeMemberList ({ memberListAge }: RestoreFacts['source']): string {
  const age = memberListAge === undefined ? 'of unknown age' : `${memberListAge} old`
  return `The backup's member list is ${age}, and lacks any members that have joined since`
}

/** Returns the members that could form a quorum without this host's knowledge. */
function findSilentQuorum (facts: RestoreFacts): string[] {
  const { clusters, snapshotMembers, original, arbiter } = facts
  // `findQuorumBlockers` reports these hosts as running.
  const servingHosts = clusters.filter(({ quorum }) => quorum !== 'not-found')
    .flatMap(({ running }) => running.map(({ url }) => urlHost(url)))
  const isSilent = (url: string): boolean => !servingHosts.includes(urlHost(url))
  const silentUrls = new Set(findUnconfirmedSoleMember(facts).filter(isSilent))
  if (original?.isResponding === false) silentUrls.add(original.url)
  const check = (clusterId: string | undefined, members: readonly string[]): void => {
    const silent = members.filter(url => isSilent(url) && !isAccountedFor(url, clusterId, facts))
    if (couldHaveQuorum(silent, members)) for (const url of silent) silentUrls.add(url)
  }
  for (const { clusterId, memberLists } of clusters) for (const members of memberLists) check(clusterId, members)
  check(undefined, snapshotMembers)
  check(undefined, arbiter.nodeUrls)
  return [...silentUrls]
}

/**
 * Returns the URLs of a source's only member, if that is on this host and has lost its list. The cluster may have grown
 * since, and then has quorum without this host.
 */
function findUnconfirmedSoleMember (facts: RestoreFacts): readonly string[] {
  const { source, local, clusters, snapshotMembers, ownUrls, arbiter } = facts
  const hasOwnList = local !== undefined && local.clusterId === source.clusterId && local.lacksMemberList !== true
  const knowsAllNodes = arbiter.nodeUrls.length > 0
  const isForeignData = source.format === 'local' && source.clusterId === undefined
  if (isForeignData || hasOwnList || knowsAllNodes) return []
  const memberLists = clusters.find(({ clusterId }) => clusterId === source.clusterId)?.memberLists
  const listedUrls = memberLists?.flat() ?? snapshotMembers
  return listedUrls.every(url => ownUrls.includes(url)) ? listedUrls : []
}

/**
 * Reports whether there is evidence that the member at a peer URL is not part of a cluster's quorum.
 * @param clusterId undefined if it could be any cluster
 */
function isAccountedFor (url: string, clusterId: string | undefined, facts: RestoreFacts): boolean {
  if (facts.ownUrls.includes(url)) return true
  if (facts.arbiter.idleUrls.includes(url)) return true
  return facts.clusters.some(cluster => {
    const member = cluster.running.find(member => member.url === url)
    if (member === undefined) return false
    const isOfOtherCluster = clusterId !== undefined && cluster.clusterId !== clusterId
    return isOfOtherCluster || member.isLeaderless
  })
}

function findBlockers (facts: RestoreFacts): RestoreBlocker[] {
  const finders = [
    findQuorumBlockers, findOriginal, findSuccessors, findCaMismatch, findNewerMembers, findUnknownRevisions
  ]
  return finders.flatMap(find => find(facts))
}

function findOriginal ({ original }: RestoreFacts): RestoreBlocker[] {
  if (original?.isResponding !== true) return []
  const message = `this host has a copy of the member that is running at ${original.url}, and the restore would stop ` +
    'that member. If its cluster needs a restore, run this command on that host'
  return [{ code: 'DataCloned', message }]
}

/** Lists the clusters that are working, or may be. Restoring would discard their latest writes. */
function findQuorumBlockers ({ clusters, unverifiedUrls, arbiter, rejoinRemedy }: RestoreFacts): RestoreBlocker[] {
  const blockers: RestoreBlocker[] = []
  for (const { clusterId, quorum, running } of listDistinctClusters(clusters)) {
    if (quorum === 'unknown') {
      const message = `cannot check whether cluster ${clusterId} has quorum, because its CA key is not available here`
      blockers.push({ code: 'QuorumUnknown', message })
    } else if (quorum !== 'not-found') {
      const source = quorum === 'reported' ? 'according to an unverified server, ' : ''
      const urls = running.map(({ url }) => url).join(', ')
      const message = `${source}cluster ${clusterId} has quorum (running: ${urls}), and a restore would ` +
        `replace its data. To replace a failed member, or to add this host, ${rejoinRemedy}`
      blockers.push({ code: 'ClusterHasQuorum', message })
    }
  }
  if (unverifiedUrls.length > 0) {
    const message = `the snapshot's cluster may still be running at ${unverifiedUrls.join(', ')}, and cannot be ` +
      'fenced. Stop and disable those members first, and run `sync -f /etc` there, so that this survives a power cut'
    blockers.push({ code: 'QuorumUnknown', message })
  }
  if (blockers.length === 0 && arbiter.quorumBlocker !== undefined) blockers.push(arbiter.quorumBlocker)
  return blockers
}

function findSuccessors (facts: RestoreFacts): RestoreBlocker[] {
  return listSuccessorNotices(facts).map(notice => {
    const message = `${describeNotice(notice)}, which has any writes since then. To keep those, start that cluster. ` +
      `If it is gone, \`lockkeeper member unfence\` starts the members of ${notice.clusterId} again, with their data`
    return { code: 'AlreadyRestored', message }
  })
}

/** Lists the notices of earlier restores whose clusters seem to be down, and that the operator may not know of. */
function listSuccessorNotices ({ source, local, clusters }: RestoreFacts): FenceNotice[] {
  const notices: FenceNotice[] = []
  for (const { notice } of clusters) {
    if (notice === undefined) continue
    const successor = clusters.find(({ clusterId }) => clusterId === notice.supersededBy)
    // `findQuorumBlockers` reports a successor that has quorum, or may have.
    if (successor?.quorum !== 'not-found') continue
    const isLocalAncestor = local?.history?.some(({ clusterId }) => clusterId === successor.clusterId) === true
    const isSuperseded = successor.notice !== undefined || isLocalAncestor
    const isKnown = successor.clusterId === local?.clusterId || successor.clusterId === source.clusterId
    if (!isSuperseded && !isKnown) notices.push(notice)
  }
  return notices
}

/** Between CAs that a rotation links, the restore keeps the later one. */
function findCaMismatch ({ source: { cas, copyReason }, local }: RestoreFacts): RestoreBlocker[] {
  if (local === undefined || cas.ca === undefined || areSuccessive(local.cas, cas)) return []
  const risk = copyReason === undefined
    ? 'If that CA was replaced to lock out a host, restoring without --new-ca or --pki-dir lets that host back in'
    : 'Its clients will need new certificates, unless --pki-dir has this host\'s CA'
  const message = `this host is a member of cluster ${local.clusterId}, which has a different CA than the backup. ` +
    risk
  return [{ code: 'DataForeign', message }]
}

/**
 * Lists the survivors that have newer data than this host. If the local member is stopped, or its WAL may close the
 * gap, its revision is unknown until the data is staged, so only the recheck can find them.
 */
function findNewerMembers (facts: RestoreFacts): RestoreBlocker[] {
  const { ownRevision, others } = compareSurvivors(facts)
  if (ownRevision === undefined) return []
  const highestRevision = ownRevision + (facts.uncommittedEntries ?? 0n)
  const blockers: RestoreBlocker[] = []
  for (const { url, revision } of others) {
    if (revision === undefined || revision <= highestRevision) continue
    const message = `the member at ${url} has newer data (revision ${revision}, against ${ownRevision} here). ` +
      'Run this command on that host'
    blockers.push({ code: 'NewerMemberExists', message })
  }
  return blockers
}

/** Lists the survivors that did not report a revision. `findQuorumBlockers` covers a cluster that may have quorum. */
function findUnknownRevisions (facts: RestoreFacts): RestoreBlocker[] {
  const localCluster = facts.clusters.find(({ clusterId }) => clusterId === facts.local?.clusterId)
  const urls = compareSurvivors(facts).others.filter(({ revision }) => revision === undefined).map(({ url }) => url)
  if (localCluster?.quorum !== 'not-found' || urls.length === 0) return []
  const message = `the members at ${urls.join(', ')} may have newer data, but did not report their revisions. Try ` +
    'again, or compare them as in "The hosts have new addresses" in docs/runbooks.md'
  return [{ code: 'RevisionUnknown', message }]
}

/** Compares the survivors. In a cluster of five, two can lack quorum, and one of them may have more of the data. */
export function compareSurvivors (
  { source, local, localRevision, clusters }: RestoreFacts
): { readonly ownRevision: bigint | undefined, readonly others: SurveyedCluster['running'] } {
  if (source.format !== 'local' || local === undefined) return { ownRevision: undefined, others: [] }
  const running = clusters.find(({ clusterId }) => clusterId === local.clusterId)?.running ?? []
  const own = running.find(({ url }) => url === local.peerUrls[0])
  return { ownRevision: own?.revision ?? localRevision, others: running.filter(member => member !== own) }
}

interface DeliveryFacts {
  /** True if --force applies to this cluster. */
  readonly isForced: boolean
  /** When a binding arbiter chose the restore. Like the times below, it is in milliseconds since the epoch. */
  readonly chosenAtMs: number | undefined
  readonly stagedAtMs: number
  readonly nowMs: number
}

/** An order stops even a serving member, whereas a notice does not. `atMs` is the issue time to sign. */
export interface DeliveryDecision {
  readonly kind: 'order' | 'notice'
  readonly atMs: number
}

/** Decides how the old members are told to stop. */
export function chooseDelivery ({ isForced, chosenAtMs, stagedAtMs, nowMs }: DeliveryFacts): DeliveryDecision {
  if (chosenAtMs !== undefined) return { kind: 'order', atMs: chosenAtMs }
  // Use the current time: the old cluster may have served since staging, which would refute a notice dated then.
  if (isForced) return { kind: 'order', atMs: nowMs }
  return { kind: 'notice', atMs: stagedAtMs }
}

/** Divides the peer URLs of the superseded members by whether the restore can sign a notice against them. */
export function classifyOldMembers (
  { clusters }: Survey, known: readonly KnownCluster[], snapshotPeerUrls: readonly string[]
): { readonly fenceableUrls: readonly string[], readonly unfenceableUrls: readonly string[] } {
  const knownIds = known.map(({ clusterId }) => clusterId)
  const superseded = clusters.filter(({ clusterId }) => knownIds.includes(clusterId))
  const fenceableUrls = superseded.filter(({ ca }) => ca.key !== undefined).flatMap(({ peerUrls }) => peerUrls)
  const allUrls = [...superseded.flatMap(({ peerUrls }) => peerUrls), ...snapshotPeerUrls]
  return { fenceableUrls, unfenceableUrls: allUrls.filter(url => !fenceableUrls.includes(url)) }
}

/** Another cluster that serves the same data as a restored member. */
export interface Rival {
  /** Undefined if it cannot be verified. */
  readonly clusterId: string | undefined
  readonly url: string
}

/** Lists the clusters that a restored member must not run beside, by URL. With --force, they must be verified. */
export function findRivals ({ clusters, unverifiedUrls }: Survey, ownClusterId: string, isForced: boolean): Rival[] {
  const rivals: Rival[] = []
  if (!isForced) rivals.push(...unverifiedUrls.map(url => ({ clusterId: undefined, url })))
  for (const { clusterId, quorum, running: [member], peerUrls: [namedUrl] } of clusters) {
    if (clusterId === ownClusterId || member === undefined) continue
    // Another restore with --new-ca cannot be verified, but its notice is signed by the old CA.
    const isSuccessor = clusters.some(({ notice }) => notice?.supersededBy === clusterId)
    if (quorum === 'present') rivals.push({ clusterId, url: member.url })
    else if (quorum === 'reported' && isSuccessor && !isForced) rivals.push({ clusterId, url: namedUrl ?? member.url })
  }
  return rivals.sort((a, b) => a.url < b.url ? -1 : 1)
}

/** What a restore knows once its member is running. */
export interface FinishFacts {
  /** From {@link findRivals}. */
  readonly rivals: readonly Rival[]
  readonly ownPeerUrl: string
  /** The clusters that this restore has sent a notice. */
  readonly fencedIds: readonly string[]
  /** Those of them to which --force applies. */
  readonly forcedIds: readonly string[]
  /** For how long the restore has waited for its rivals to stop. */
  readonly waitedMs: number
  readonly hasNewCa: boolean
  /** True if a binding arbiter has chosen this restore. */
  readonly isChosen: boolean
}

export type FinishDecision =
  | { readonly kind: 'finish' }
  /** Give the rival time to stop, and decide again. */
  | { readonly kind: 'wait' }
  /** Stop the restored member. */
  | { readonly kind: 'yield', readonly rival: Rival }
  /** Keep the restored member running, and fail. */
  | { readonly kind: 'report', readonly rival: Rival }

/** Decides how a restore ends. Of two concurrent restores, the one with the higher peer URL yields first. */
export function decideFinish (facts: FinishFacts): FinishDecision {
  const { rivals: [rival], ownPeerUrl, fencedIds, forcedIds, waitedMs, hasNewCa, isChosen } = facts
  if (rival === undefined) return { kind: 'finish' }
  const isFenced = fencedIds.some(id => id === rival.clusterId)
  const yieldAfterMs = ownPeerUrl < rival.url ? YIELD_TIMEOUT_MS : 0
  if (waitedMs < (isFenced ? FENCE_TIMEOUT_MS : yieldAfterMs)) return { kind: 'wait' }
  // The rival's members were ordered to stop unconditionally, so yielding could leave no cluster running.
  const hasOrderedStop = isChosen || forcedIds.some(id => id === rival.clusterId)
  // A host that is being locked out can pose as a verified rival.
  const isLockOut = hasNewCa && forcedIds.length > 0
  return { kind: hasOrderedStop || isLockOut ? 'report' : 'yield', rival }
}
