/**
 * Queries leases through the endpoint that members use on each other's peer ports (`leasehttp`, etcd 3.4 to 3.7).
 * Unlike Status, this also works for k0s controllers, whose client port is reachable only from their own host.
 */
import protobuf from 'protobufjs'
import { trustedPayload } from './http-client.ts'
import type { EtcdHttpClient } from './http-client.ts'

const LEASE_PATH = '/leases/internal'
/** Only the leader tracks remaining TTLs. Any other member that has the lease responds with this error. */
const NOT_PRIMARY_ERROR = 'not a primary lessor'

const requestType = protobuf.parse(`
  syntax = "proto3";
  message LeaseTimeToLiveRequest { int64 id = 1; }
  message LeaseInternalRequest { LeaseTimeToLiveRequest time_to_live = 1; }
`).root.lookupType('LeaseInternalRequest')

/**
 * Reports whether the member at a peer URL has applied a lease grant. Returns false if it does not respond.
 * @param leaseId the lease ID in decimal
 * @param canVerify see {@link trustedPayload}
 */
export async function hasAppliedLease (
  httpClient: EtcdHttpClient, peerUrl: string, leaseId: string, timeoutMs: number, canVerify: boolean
): Promise<boolean> {
  const body = Buffer.from(requestType.encode({ timeToLive: { id: leaseId } }).finish())
  const payload = trustedPayload(await httpClient.post(peerUrl, LEASE_PATH, body, timeoutMs), canVerify)
  return payload?.status === 200 || payload?.text.trim() === NOT_PRIMARY_ERROR
}
