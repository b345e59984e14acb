/**
 * Queries leases through the endpoint that members use on each other's peer ports (`leasehttp`, etcd 3.4 to 3.7).
 * Unlike Status, this also works for k0s controllers, whose client port is reachable only from their own host.
 */
import protobuf from 'protobufjs'
import { trustedPayload } from './http-client.ts'
import type { EtcdHttpClient, EtcdHttpResult, RequestMode } from './http-client.ts'

const LEASE_PATH = '/leases/internal'
/** Only the leader tracks remaining TTLs. Any other member that has the lease responds with this error. */
const NOT_PRIMARY_ERROR = 'not a primary lessor'
const NOT_FOUND_ERROR = 'lease not found'

const requestType = protobuf.parse(`
  syntax = "proto3";
  message LeaseTimeToLiveRequest { int64 id = 1; }
  message LeaseInternalRequest { LeaseTimeToLiveRequest time_to_live = 1; }
`).root.lookupType('LeaseInternalRequest')

/**
 * Asks the member at a peer URL for a lease. Never rejects.
 * @param leaseId in decimal
 */
export async function queryLease (
  httpClient: EtcdHttpClient, peerUrl: string, leaseId: string, timeoutMs: number, mode?: RequestMode
): Promise<EtcdHttpResult> {
  const body = Buffer.from(requestType.encode({ timeToLive: { id: leaseId } }).finish())
  return httpClient.post(peerUrl, LEASE_PATH, body, timeoutMs, mode)
}

/**
 * Reports whether a response to {@link queryLease} shows that the member has the lease. Undefined if it shows neither.
 * @param canVerify see {@link trustedPayload}
 */
export function knowsLease (response: EtcdHttpResult, canVerify: boolean): boolean | undefined {
  const payload = trustedPayload(response, canVerify)
  const text = payload?.text.trim()
  const isLeaseFromLeader = payload?.status === 200 && payload.contentType === 'application/protobuf'
  if (isLeaseFromLeader || text === NOT_PRIMARY_ERROR) return true
  return text === NOT_FOUND_ERROR ? false : undefined
}
