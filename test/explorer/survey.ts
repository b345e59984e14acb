/** Models src/restore/survey.ts: what a restore can find out from the node on which it runs. */
import type { FenceNotice } from '../../src/member/api/fence-schemas.ts'
import { findSupersedingNotice, listNotices } from '../../src/platforms/kubernetes/rules.ts'
import type { SurveyedCluster } from '../../src/restore/survey.ts'
import { reportNotices } from './fencing.ts'
import { listReachable, toUrl, union } from './world.ts'
import type { Node, NodeWithMember, Target, World } from './world.ts'

export const CA = { cert: 'the certificate', key: 'the key' }

interface Findings {
  readonly memberLists: Array<readonly string[]>
  notice?: FenceNotice
}

/** Queries the known clusters, the others that run at their addresses, and the successors that notices name. */
export function surveyClusters (world: World, from: Node, known: readonly Target[]): SurveyedCluster[] {
  const clusters = new Map<string, Findings>()
  const urls = new Set<string>()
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
  if (from.member?.fence !== undefined) addNotice(from.member.fence.notice)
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
    if (node.isRunning) addCluster(node.member.clusterId, node.member.voters.map(toUrl))
    for (const notice of responding.flatMap(reportNotices)) {
      if (clusters.has(notice.clusterId)) addNotice(notice)
    }
  }
  return [...clusters].map(([clusterId, findings]) => assess(clusterId, findings, responding))
}

function assess (clusterId: string, findings: Findings, responding: readonly NodeWithMember[]): SurveyedCluster {
  const running = responding.filter(({ isRunning, member }) => isRunning && member.clusterId === clusterId)
  return {
    clusterId,
    ca: CA,
    peerUrls: union(...findings.memberLists),
    servers: [],
    notice: findings.notice,
    memberLists: findings.memberLists,
    quorum: running.some(({ hasQuorum }) => hasQuorum) ? 'present' : 'not-found',
    running: running.map(({ name, hasQuorum }) => ({ url: toUrl(name), revision: 1n, isLeaderless: !hasQuorum }))
  }
}
