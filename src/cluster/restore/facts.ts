/** Gathers the facts for {@link decideRestore}, and applies a refusal. */
import { RefusedError } from '../../lib/errors.ts'
import { urlHost, urlPort } from '../../lib/net.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { ignoreUnreadableData } from '../../member/storage/data-file.ts'
import { readLogEnd } from '../../member/storage/wal.ts'
import { selectOwnClusters } from './copy-rules.ts'
import type { RestoreHost } from './host.ts'
import { decideRestore } from './rules.ts'
import type { RestoreConsent, RestoreDecision, RestoreFacts } from './rules.ts'
import type { LocalCluster, RestoreSource } from './source.ts'
import { findUnverifiedMembers, selectOwnUrls, surveyClusters } from './survey.ts'
import type { KnownCluster, SurveyedCluster } from './survey.ts'
import { withPeerRevisions } from './survivors.ts'

/** What the source of a restore records about its cluster. */
export type SourceCluster =
  Pick<RestoreSource, 'format' | 'clusterId' | 'cas' | 'members' | 'memberListAge' | 'peerUrls' | 'copyReason'>

export interface RestoreSubject {
  readonly host: RestoreHost
  readonly source: SourceCluster
  /** The member that the restore replaces. */
  readonly local: LocalCluster | undefined
  /** The peer URL of the restored member. */
  readonly peerUrl: string
}

/** Returns the addresses at which the cluster of a plain snapshot may be running. Other sources name their cluster. */
export function listSnapshotPeerUrls ({ clusterId, peerUrls }: SourceCluster): readonly string[] {
  return clusterId === undefined ? peerUrls : []
}

/** Consults the arbiter, and surveys the known clusters. Changes nothing. */
export async function gatherFacts (
  known: readonly KnownCluster[], { host, source, local, peerUrl }: RestoreSubject
): Promise<RestoreFacts> {
  const { notices, assess } = await host.arbiter.consult()
  const localHost = local === undefined ? undefined : urlHost(local.member.peerUrl)
  const surveyed = await surveyClusters(known, { localHost, notices })
  const isCopy = source.copyReason !== undefined
  const superseded = isCopy ? selectOwnClusters(surveyed, known.map(({ clusterId }) => clusterId)) : surveyed
  const clusters = source.format === 'local' ? await addSurvivorRevisions(superseded, local) : superseded
  const snapshotMembers = source.clusterId === undefined ? source.members : []
  const listed = [...clusters.flatMap(({ memberLists }) => memberLists.flat()), ...snapshotMembers, peerUrl]
  const ownUrls = await selectReplacedUrls([...new Set(listed)], peerUrl, local?.member.peerUrl)
  return {
    source,
    local,
    clusters,
    unverifiedUrls: await findUnverifiedMembers(listSnapshotPeerUrls(source), clusters),
    uncommittedEntries: source.format === 'local' ? await countUncommittedEntries(host) : undefined,
    snapshotMembers,
    ownUrls,
    original: await probeOriginal(local?.member.original?.url),
    arbiter: assess({ clusters, ownUrls }),
    isSpare: !await host.hasMember(),
    hasLeft: local?.member.phase === 'left',
    rejoinRemedy: host.remedies.replace(local?.member.memberId)
  }
}

/** Asks for revisions only if there is another survivor, because that is expensive. */
async function addSurvivorRevisions (
  clusters: readonly SurveyedCluster[], local: LocalCluster | undefined
): Promise<SurveyedCluster[]> {
  return Promise.all(clusters.map(async cluster => {
    const isLocalCluster = cluster.clusterId === local?.clusterId
    const hasOtherSurvivor = isLocalCluster && cluster.running.some(({ url }) => url !== local.member.peerUrl)
    return hasOtherSurvivor ? withPeerRevisions(cluster) : cluster
  }))
}

async function countUncommittedEntries ({ memberDir }: RestoreHost): Promise<bigint | undefined> {
  const end = await asMemberOwner(memberDir, async () => readLogEnd(memberDir.findEtcdDir()))
    .catch(ignoreUnreadableData)
  return end?.uncommitted
}

/**
 * Selects the peer URLs of the member that the restore replaces. A member on another port of this host is not one of
 * them: nothing here stops it, so its silence is no evidence.
 * @param previousUrl the peer URL of the member that is in the directory, if there is one
 */
async function selectReplacedUrls (urls: readonly string[], peerUrl: string, previousUrl = peerUrl): Promise<string[]> {
  const ports = [urlPort(peerUrl), urlPort(previousUrl)]
  const urlsOnThisHost = await selectOwnUrls(urls, peerUrl)
  return urlsOnThisHost.filter(url => ports.includes(urlPort(url)))
}

async function probeOriginal (url: string | undefined): Promise<RestoreFacts['original']> {
  if (url === undefined) return undefined
  const responding = await findUnverifiedMembers([url], [])
  return { url, isResponding: responding.length > 0 }
}

/**
 * Returns the decision to proceed.
 * @throws RefusedError otherwise
 */
export function requireProceed (
  facts: RestoreFacts, consent: RestoreConsent
): Extract<RestoreDecision, { kind: 'proceed' }> {
  const decision = decideRestore(facts, consent)
  if (decision.kind === 'proceed') return decision
  const { code, message, evidence, hint, runbook } = decision
  throw new RefusedError(`refusing to restore: ${message}`, { code, evidence, hint, runbook })
}
