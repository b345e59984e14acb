/** Facts for the table tests of a restore: cluster `a` had three members, and this host is the first. */
import { NO_ARBITER_FACTS } from '../../../../src/cluster/restore/rules.ts'
import type { RestoreFacts } from '../../../../src/cluster/restore/rules.ts'
import type { LocalCluster } from '../../../../src/cluster/restore/source.ts'
import type { RespondingMember, SurveyedCluster } from '../../../../src/cluster/restore/survey.ts'

export const [M1, M2, M3, M4, M5] =
  ['https://m1:2380', 'https://m2:2380', 'https://m3:2380', 'https://m4:2380', 'https://m5:2380'] as const
export const CA = { cert: 'cert', key: 'key' }

/** Returns a member that has responded, by default that it has no leader. */
export function responding (url: string, fields: Partial<RespondingMember> = {}): RespondingMember {
  return { url, revision: 1n, isLeaderless: true, ...fields }
}

/** Returns cluster `a`. By default, none of its members respond. */
export function cluster (fields: Partial<SurveyedCluster> = {}): SurveyedCluster & Pick<LocalCluster, 'cas'> {
  const { peerUrls = [M1, M2, M3], ca = CA } = fields
  const cas = { ca, clusterCa: undefined }
  const silent = { running: [], quorum: 'not-found' } as const
  return { clusterId: 'a', ca, cas, peerUrls, memberLists: [peerUrls], servers: [], ...silent, ...fields }
}

/** A restore from the local data, while the other members are silent. */
export const FACTS: RestoreFacts = {
  source: { format: 'local', clusterId: 'a', cas: { ca: CA, clusterCa: undefined } },
  local: cluster(),
  clusters: [cluster()],
  unverifiedUrls: [],
  snapshotMembers: [],
  ownUrls: [M1],
  arbiter: NO_ARBITER_FACTS,
  isSpare: false,
  rejoinRemedy: 'rejoin'
}

/** Three pods, whose claim names cluster `a`. */
export const RELEASE = {
  podUrls: [M1, M2, M3], idleUrls: [], claimedId: 'a', secretId: undefined, caCert: CA.cert, readyPods: 0
} as const
