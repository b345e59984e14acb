/** A member's Status. Newer etcds give it to users only (3.5.30 does, 3.5.27 does not), their metrics to everybody. */
import type { IStatusResponse } from 'etcd3'
import { ok } from '../../admission/ports.ts'
import type { CallOptions, EtcdResult } from '../../admission/ports.ts'
import type { ClusterClient } from '../client/cluster-client.ts'
import type { Endpoint } from '../client/endpoint.ts'
import type { EtcdHttpClient } from './peer-port.ts'

/** The fields in use. */
export interface StatusReply extends Pick<
  IStatusResponse, 'version' | 'dbSize' | 'leader' | 'raftIndex' | 'raftAppliedIndex' | 'errors'
> {
  readonly header: { readonly member_id: string }
}

/**
 * @param configured tells what the metrics do not, and is the same for all members: who leads, and alarms
 * @param web asks for the metrics
 */
export async function readStatus (
  endpoint: Endpoint, configured: ClusterClient, web: EtcdHttpClient, options: CallOptions
): Promise<EtcdResult<StatusReply>> {
  const started = performance.now()
  const reply = await endpoint.unary('Maintenance.Status', {}, options)
  if (reply.ok || reply.failure.kind !== 'auth') return reply
  const timeoutMs = Math.max(1, options.timeoutMs - (performance.now() - started))
  const [answer, general] = await Promise.all([
    web.get(endpoint.url, '/metrics', timeoutMs),
    configured.unary('Maintenance.Status', {}, { ...options, timeoutMs })
  ])
  if (typeof answer !== 'object' || answer.tlsError !== undefined) return reply
  const told = general.ok ? statusFromMetrics(answer.text, general.value) : undefined
  return told === undefined ? reply : ok(told)
}

/** As etcd 3.4 to 3.7 write them. */
function statusFromMetrics (text: string, { leader, errors }: StatusReply): StatusReply | undefined {
  const hexId = /^etcd_server_id\{server_id="([0-9a-f]{1,16})"\} 1$/m.exec(text)?.[1]
  if (hexId === undefined) return undefined
  // Large numbers are written like 1.234567e+06.
  const read = (name: string): string => {
    const value = Number(new RegExp(`^etcd_${name} (\\S+)$`, 'm').exec(text)?.[1])
    return Number.isSafeInteger(value) ? value.toString() : '0'
  }
  return {
    header: { member_id: BigInt(`0x${hexId}`).toString() },
    version: /^etcd_server_version\{server_version="([^"]*)"\} 1$/m.exec(text)?.[1] ?? '',
    dbSize: read('mvcc_db_total_size_in_bytes'),
    leader: read('server_has_leader') === '1' ? leader : '0',
    raftIndex: read('server_proposals_committed_total'),
    raftAppliedIndex: read('server_proposals_applied_total'),
    errors
  }
}
