/** Models src/cluster/restore/survey.ts: what a restore can find out from the node on which it runs. */
import type { SurveyedCluster } from '../../../src/cluster/restore/survey.ts'
import type { FenceNotice } from '../../../src/member/api/fence-schemas.ts'
import { findSupersedingNotice, listNotices } from '../../../src/platforms/kubernetes/rules.ts'
import { reportNotices } from './fencing.ts'
import { canConnect, currentCa, isRotating, toStandIn, TRUSTS } from './trust.ts'
import type { TrustName } from './trust.ts'
import { listReachable, toUrl, union } from './world.ts'
import type { KnownTarget, Node, NodeWithMember, Notice, World } from './world.ts'

export type Surveyed = SurveyedCluster & KnownTarget

interface Findings {
  readonly memberLists: Array<readonly string[]>
  notice?: FenceNotice
}

/**
 * Queries the known clusters, the others that run at their addresses, and the successors that notices name. A cluster
 * is listed once for each CA under which it is known or found.
 * @param ownUrls more addresses to query, under the CA of the node's own member
 */
export function surveyClusters (
  world: World, from: Node, known: readonly KnownTarget[], ownUrls: readonly string[] = []
): Surveyed[] {
  const ownTrust = from.member?.trust
  const trusts = known.map(({ trust }) => trust)
  if (ownTrust !== undefined) trusts.push(ownTrust)
  return [...new Set(trusts.map(currentCa))].flatMap(ca => {
    // With both keys, a survey verifies the same members as one that has started.
    const hasBothKeys = trusts.some(trust => currentCa(trust) === ca && isRotating(trust))
    const soleKeyTrust = ca === 'old' ? 'old' : 'complete'
    const isOwnCa = ownTrust !== undefined && currentCa(ownTrust) === ca
    return surveyCa(world, from, {
      trust: hasBothKeys ? 'started' : soleKeyTrust,
      known: known.filter(({ trust }) => currentCa(trust) === ca),
      extraUrls: isOwnCa ? ownUrls : [],
      storedNotice: isOwnCa ? from.member?.fence?.notice : undefined
    })
  })
}

interface Query {
  readonly trust: TrustName
  readonly known: readonly KnownTarget[]
  readonly extraUrls: readonly string[]
  readonly storedNotice: FenceNotice | undefined
}

function surveyCa (world: World, from: Node, { trust, known, extraUrls, storedNotice }: Query): Surveyed[] {
  const clusters = new Map<string, Findings>()
  const urls = new Set(extraUrls)
  function addCluster (clusterId: string, peerUrls: readonly string[]): Findings {
    const findings = clusters.get(clusterId) ?? { memberLists: [] }
    clusters.set(clusterId, findings)
    if (peerUrls.length > 0) findings.memberLists.push(peerUrls)
    for (const url of peerUrls) urls.add(url)
    return findings
  }
  function addNotice (notice: FenceNotice): void {
    addCluster(notice.clusterId, []).notice ??= notice
    addCluster(notice.supersededBy, [notice.peerUrl])
  }

  for (const { clusterId, peerUrls } of known) addCluster(clusterId, peerUrls)
  if (storedNotice !== undefined) addNotice(storedNotice)
  const claimed = listNotices(world.claim)
  for (const notice of claimed) {
    if (clusters.has(notice.clusterId) && findSupersedingNotice(notice.clusterId, claimed) === notice) addNotice(notice)
  }

  const reachable = listReachable(world, from)
  const responding: NodeWithMember[] = []
  // Iterating over a set also visits the addresses that the responses add to it.
  for (const url of urls) {
    const node = reachable.find(({ name }) => toUrl(name) === url)
    if (node === undefined) continue
    responding.push(node)
    if (isVerified(trust, node)) addCluster(node.member.clusterId, node.member.voters.map(toUrl))
    for (const notice of responding.flatMap(reportNotices)) {
      const isAuthentic = TRUSTS[trust].held.includes((notice as Notice).signer)
      if (isAuthentic && clusters.has(notice.clusterId)) addNotice(notice)
    }
  }
  return [...clusters].map(([clusterId, findings]) => assess(clusterId, trust, findings, responding))
}

function isVerified (trust: TrustName, { isRunning, member }: NodeWithMember): boolean {
  return isRunning && canConnect(trust, member.trust)
}

function assess (clusterId: string, trust: TrustName, findings: Findings, responding: NodeWithMember[]): Surveyed {
  const members = responding.filter(({ member }) => member.clusterId === clusterId)
  const verified = members.filter(node => isVerified(trust, node))
  const isPresent = verified.some(({ hasQuorum }) => hasQuorum)
  const claimants = isPresent ? [] : members.filter(({ hasQuorum }) => hasQuorum)
  const unverifiedQuorum = claimants.length > 0 ? 'reported' : 'not-found'
  return {
    clusterId,
    trust,
    ca: toStandIn(trust),
    peerUrls: union(...findings.memberLists),
    servers: [],
    notice: findings.notice,
    memberLists: findings.memberLists,
    quorum: isPresent ? 'present' : unverifiedQuorum,
    running: [
      ...verified.map(({ name, hasQuorum }) => ({ url: toUrl(name), revision: 1n, isLeaderless: !hasQuorum })),
      ...claimants.map(({ name }) => ({ url: toUrl(name), revision: undefined, isLeaderless: false }))
    ]
  }
}
