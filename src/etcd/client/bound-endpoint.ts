/**
 * Binds an endpoint to a member's cluster. Another etcd can take a stopped member's client port, and without TLS, or
 * with a shared CA, the connection succeeds.
 *
 * Every response carries a cluster ID, but no request does. So a response from another cluster is a failure, and a
 * request that could change something is sent only after the endpoint has just named the right cluster.
 */
import type { ITxnRequest } from 'etcd3'
import type { Clock } from '../../lib/clock.ts'
import { fail, hexId, memberId } from '../../lib/etcd.ts'
import type { CallOptions, EtcdResult } from '../../lib/etcd.ts'
import { COMMAND_TIMEOUT_MS } from '../../lib/timeouts.ts'
import { readClusterId } from './endpoint.ts'
import type { Endpoint, UnaryCalls } from './endpoint.ts'

/** The member whose cluster an endpoint must be in. */
export interface ExpectedCluster {
  readonly node: string
  /** In hexadecimal. */
  readonly clusterId: string
}

/**
 * Returns an endpoint whose calls fail with `other-cluster` if they reach another cluster. Streams are not checked:
 * a watch only prompts a read, and a keep-alive names a lease that was granted by a checked call.
 * @param onMismatch receives the message of each such failure
 */
export function bindEndpoint (
  endpoint: Endpoint, expected: ExpectedCluster, clock: Clock, onMismatch: (message: string) => void
): Endpoint {
  function check<T> (result: EtcdResult<T>): EtcdResult<T> {
    const decimalId = result.ok ? readClusterId(result.value) : undefined
    const foundId = decimalId === undefined ? undefined : hexId(memberId(decimalId))
    if (foundId === undefined || foundId === expected.clusterId) return result
    const message = `etcd at ${endpoint.url} is in cluster ${foundId}, but ${expected.node} is a member of cluster ` +
      expected.clusterId
    onMismatch(message)
    return fail('other-cluster', message)
  }

  async function confirm (options: CallOptions): Promise<EtcdResult<unknown>> {
    // Unlike Status, this call never needs the root role. It needs no quorum either.
    const list = check(await endpoint.unary('Cluster.MemberList', { linearizable: false }, options))
    return !list.ok && list.failure.kind === 'ambiguous' ? fail('never-sent', list.failure.message) : list
  }

  return {
    ...endpoint,
    async unary (call, request, options) {
      if (isRead(call, request)) return check(await endpoint.unary(call, request, options))
      const deadlineMs = clock.now() + options.timeoutMs
      const confirmed = await confirm(options)
      if (!confirmed.ok) return confirmed
      const timeoutMs = Math.floor(deadlineMs - clock.now())
      if (timeoutMs <= 0) return fail('never-sent', `timed out while identifying etcd at ${endpoint.url}`)
      return check(await endpoint.unary(call, request, { ...options, timeoutMs }))
    },
    async download (service, method) {
      // The chunks of a snapshot have no cluster ID.
      const confirmed = await confirm({ timeoutMs: COMMAND_TIMEOUT_MS })
      return confirmed.ok ? endpoint.download(service, method) : confirmed
    }
  }
}

function isRead (call: keyof UnaryCalls, request: unknown): boolean {
  if (call !== 'KV.Txn') return call === 'Maintenance.Status' || call === 'Cluster.MemberList'
  const { success = [], failure = [] } = request as ITxnRequest
  return [...success, ...failure].every(op => op.request_range !== undefined)
}
