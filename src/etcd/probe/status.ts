import type { IStatusResponse } from 'etcd3'
import { ok } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult } from '../../lib/etcd.ts'
import type { ClusterClient } from '../client/cluster-client.ts'
import type { Endpoint } from '../client/endpoint.ts'
import type { StatusQuota } from '../client/status-quota.ts'
import type { EtcdHttpClient } from './http-client.ts'
import { fetchMetrics } from './metrics.ts'
import type { EtcdMetrics } from './metrics.ts'

/** The fields of etcd's StatusResponse that Lockkeeper uses. */
export interface StatusReply extends StatusQuota, Pick<
  IStatusResponse, 'version' | 'dbSize' | 'leader' | 'raftIndex' | 'raftAppliedIndex' | 'errors'
> {
  readonly header: { readonly member_id: string, readonly cluster_id?: string, readonly revision?: string }
  readonly dbSizeInUse?: string | undefined
  /** Replaces the revision in the header if the reply was built from metrics. */
  readonly metricsRevision?: number | undefined
}

/**
 * Reads a member's Status, falling back to its metrics if the call is denied. With auth enabled, newer etcd versions
 * require a login for Status (3.5.30 does, 3.5.27 does not), but not for metrics.
 * @param clusterClient supplies the cluster-wide fields that the metrics lack: the leader ID and the alarms
 */
export async function readStatus (
  endpoint: Endpoint, clusterClient: ClusterClient, httpClient: EtcdHttpClient, options: CallOptions
): Promise<EtcdResult<StatusReply>> {
  const startedAtMs = performance.now()
  const reply = await endpoint.unary('Maintenance.Status', {}, options)
  if (reply.ok || reply.failure.kind !== 'auth') return reply
  const timeoutMs = Math.max(1, options.timeoutMs - (performance.now() - startedAtMs))
  const [metrics, clusterStatus] = await Promise.all([
    fetchMetrics(httpClient, endpoint.url, timeoutMs),
    clusterClient.unary('Maintenance.Status', {}, { ...options, timeoutMs })
  ])
  const status = metrics && clusterStatus.ok ? statusFromMetrics(metrics, clusterStatus.value) : undefined
  return status === undefined ? reply : ok(status)
}

function statusFromMetrics (metrics: EtcdMetrics, { leader, errors }: StatusReply): StatusReply | undefined {
  const { memberId, committedIndex, appliedIndex } = metrics
  if (memberId === undefined || committedIndex === undefined || appliedIndex === undefined) return undefined
  return {
    header: { member_id: memberId },
    version: metrics.version ?? '',
    dbSize: String(metrics.dbSizeBytes ?? 0),
    dbSizeInUse: metrics.dbSizeInUseBytes?.toString(),
    leader: metrics.hasLeader === true ? leader : '0',
    raftIndex: String(committedIndex),
    raftAppliedIndex: String(appliedIndex),
    metricsRevision: metrics.revision,
    errors
  }
}
