/** Finds out what data the survivors of a cluster have, so that a restore from local data can use the newest. */
import { withEtcd } from '../../etcd/connect.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { EtcdHttpClient } from '../../etcd/probe/http-client.ts'
import type { Store } from '../../lib/etcd.ts'
import { loadMemberOptions } from '../../member/etcd/access.ts'
import { fetchHash } from '../../member/etcd/hash.ts'
import { MemberDir } from '../../member/state/directory.ts'
import { asMemberOwner } from '../../member/state/member-file.ts'
import { toTransitionalBundle } from '../../pki/trust/trust.ts'
import type { LocalCluster } from './source.ts'
import type { RespondingMember, SurveyedCluster } from './survey.ts'

/** etcd reads its whole database for this request. */
export const REVISION_TIMEOUT_MS = 30_000

/**
 * Adds each member's revision and hash. A member that was restarted without quorum serves no client, but responds on
 * its peer port. Changes nothing.
 */
export async function withPeerRevisions (cluster: SurveyedCluster): Promise<SurveyedCluster> {
  const { clusterId, ca, leaf, quorum } = cluster
  if (quorum !== 'not-found' || leaf === undefined) return cluster
  const client = createEtcdHttpClient({ ca: toTransitionalBundle(ca), ...leaf })
  const running = await Promise.all(cluster.running.map(async member => withPeerRevision(client, clusterId, member)))
    .finally(client.close)
  return { ...cluster, running }
}

/** Adds one member's revision and hash, if it reports them. */
export async function withPeerRevision (
  client: EtcdHttpClient, clusterId: string, member: RespondingMember
): Promise<RespondingMember> {
  const response = await fetchHash(client, { peerUrl: member.url, clusterId, timeoutMs: REVISION_TIMEOUT_MS })
  if (response.kind !== 'hash') return member
  const { currentRevision: revision, hash, compactRevision } = response
  return { ...member, revision, hash, compactRevision }
}

/** Reads from the etcd of the member on this host. Returns undefined if it has none, or its files are unreadable. */
export async function readFromSurvivor<T> (
  memberDir: MemberDir, { member }: LocalCluster, read: (store: Store) => Promise<T>
): Promise<T | undefined> {
  const { etcd } = member
  if (etcd === undefined) return undefined
  // A restore must also work for a member whose certificate is unreadable.
  const options = await asMemberOwner(memberDir, async () => loadMemberOptions({ ...member, etcd }))
    .catch(() => undefined)
  return options && withEtcd(options, async ({ store }) => read(store))
}
