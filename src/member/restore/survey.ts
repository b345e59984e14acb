/** Finds the clusters that a restore would supersede, and determines whether they are still running. */
import { quorum } from '../../admission/rules/quorum.ts'
import { SETTINGS_KEY } from '../../admission/state/settings.ts'
import { fetchFenceNotices, isServerReady } from '../../api/fences.ts'
import type { FenceNotice } from '../../api/schemas.ts'
import { connectEtcd } from '../../etcd/connect.ts'
import { findRunningClusters } from '../../etcd/probe/clusters.ts'
import type { RunningCluster } from '../../etcd/probe/clusters.ts'
import { createEtcdHttpClient } from '../../etcd/probe/http-client.ts'
import { urlHost } from '../../lib/net.ts'
import { issueCertificate, MEMBER_PROFILE } from '../../pki/certificates.ts'
import type { CertifiedKey } from '../../pki/certificates.ts'
import { localNames } from '../../pki/leaf.ts'
import { listApiUrls } from '../fencing/fence.ts'
import { isSignedByCa } from '../fencing/notice.ts'

const CALL_OPTIONS = { timeoutMs: 2_000 }

/** What a backup or a member directory records about its cluster. */
export interface KnownCluster {
  /** In hexadecimal. */
  readonly clusterId: string
  /** The etcd CA, in PEM. */
  readonly ca: { readonly cert: string, readonly key: string | undefined }
  /** A member's certificate, for use if the CA key is unavailable. */
  readonly leaf?: CertifiedKey | undefined
  readonly peerUrls: readonly string[]
  readonly servers: readonly string[]
}

export interface SurveyedCluster extends KnownCluster {
  /**
   * The members that responded, by peer URL or else by server URL. The revision is unknown for one that has not had
   * quorum since it started.
   */
  readonly running: ReadonlyArray<{ readonly url: string, readonly revision: bigint | undefined }>
  /** Undefined if there is no certificate with which to query the members. */
  readonly hasQuorum: boolean | undefined
  /** Set if a server of this cluster reports that it has been fenced. */
  readonly notice: FenceNotice | undefined
}

/**
 * Queries the known clusters. The result also includes any other cluster with the same CA that now runs on their hosts,
 * such as one from an earlier restore. Changes nothing.
 */
export async function surveyClusters (known: readonly KnownCluster[]): Promise<readonly SurveyedCluster[]> {
  const caCerts = [...new Set(known.map(({ ca }) => ca.cert))]
  const groups = caCerts.map(cert => known.filter(({ ca }) => ca.cert === cert))
  return (await Promise.all(groups.map(surveyClustersOfCa))).flat()
}

async function surveyClustersOfCa (known: readonly KnownCluster[]): Promise<SurveyedCluster[]> {
  const { ca } = known.find(cluster => cluster.ca.key !== undefined) ?? known[0] ?? { ca: { cert: '', key: undefined } }
  // A peer port checks the source address against the certificate.
  const leaf = ca.key === undefined
    ? known.find(cluster => cluster.leaf !== undefined)?.leaf
    : await issueCertificate({ cert: ca.cert, key: ca.key }, { ...MEMBER_PROFILE, names: localNames([]) })
  const client = createEtcdHttpClient({ ca: ca.cert, ...leaf })
  const found = await findRunningClusters(client, known.flatMap(({ peerUrls }) => peerUrls)).finally(client.close)
  const peerHosts = new Set(found.flatMap(({ respondingUrls }) => respondingUrls.map(urlHost)))
  const clusterIds = new Set([...known, ...found].map(({ clusterId }) => clusterId))
  return Promise.all([...clusterIds].map(async clusterId => {
    const records = known.filter(cluster => cluster.clusterId === clusterId)
    const running = found.find(cluster => cluster.clusterId === clusterId)
    const listedUrls = running?.members.flatMap(({ peerURLs }) => peerURLs) ?? []
    const peerUrls = [...new Set([...records.flatMap(record => record.peerUrls), ...listedUrls])]
    const servers = listApiUrls(records.flatMap(record => record.servers), peerUrls)
    const [{ running: members = [], hasQuorum = leaf && false } = {}, reports] = await Promise.all([
      leaf && running && inspect(running, ca.cert, leaf),
      Promise.all(servers.map(async url => inspectServer(url, clusterId)))
    ])
    // A notice can reach a host whose peer port cannot be reached, so its server must be consulted too. A server that
    // has a notice against the cluster is either fenced, or belongs to the cluster that superseded it.
    const ready = reports.filter(({ url, isReady, notices }) =>
      ca.key !== undefined && isReady && notices.length === 0 && !peerHosts.has(urlHost(url)))
    return {
      clusterId, ca, leaf, peerUrls, servers,
      running: [...members, ...ready.map(({ url }) => ({ url, revision: undefined }))],
      hasQuorum: ready.length > 0 || hasQuorum,
      notice: reports.flatMap(({ notices }) => notices).find(notice => isSignedByCa(notice, ca.cert))
    }
  }))
}

/** Returns a server's readiness, and its unverified notices against a cluster. */
async function inspectServer (
  url: string, clusterId: string
): Promise<{ readonly url: string, readonly isReady: boolean, readonly notices: readonly FenceNotice[] }> {
  const [isReady, notices] = await Promise.all([isServerReady(url), fetchFenceNotices(url)])
  return { url, isReady, notices: notices.filter(notice => notice.clusterId === clusterId) }
}

async function inspect (
  { members, respondingUrls }: RunningCluster, caCert: string, leaf: CertifiedKey
): Promise<Pick<SurveyedCluster, 'running' | 'hasQuorum'>> {
  const credentials = { ca: Buffer.from(caCert), cert: Buffer.from(leaf.cert), key: Buffer.from(leaf.key) }
  const reads = [{ op: 'get', key: SETTINGS_KEY }] as const
  const running = await Promise.all(respondingUrls.map(async url => {
    const endpoints = members.find(({ peerURLs }) => peerURLs.includes(url))?.clientURLs ?? []
    if (endpoints.length === 0) return { url, revision: undefined, isServing: false }
    const { store, close } = connectEtcd({ endpoints, credentials, peerCredentials: credentials })
    const [local, linearizable] = await Promise.all([
      store.readLocal(reads, CALL_OPTIONS), store.txn({ compare: [], success: reads }, CALL_OPTIONS)
    ]).finally(close)
    // A permission error is not an outage.
    const isServing = linearizable.ok || linearizable.failure.kind === 'auth'
    return { url, revision: local.ok ? local.value.revision : undefined, isServing }
  }))
  // Either test alone can miss a quorum: this host may reach only one member, or the members may be in an election.
  const voters = members.filter(({ isLearner }) => isLearner !== true)
  const runningVoters = voters.filter(({ peerURLs }) => peerURLs.some(url => respondingUrls.includes(url)))
  const hasQuorum = runningVoters.length >= quorum(voters.length) || running.some(({ isServing }) => isServing)
  return { running, hasQuorum }
}
