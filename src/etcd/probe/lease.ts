/**
 * Whether a member has applied the grant of a lease. Members ask each other about leases at their peer ports
 * (`leasehttp`, etcd 3.4 to 3.7), so this needs no Status, which a k0s controller gives to its own host only.
 */
import type { EtcdHttpClient } from './peer-port.ts'

const PATH = '/leases/internal'
/** Only the leader counts how long a lease still lives. Any other member that knows it says this. */
const KNOWN = 'not a primary lessor'

/** @param leaseId decimal */
export async function hasAppliedLease (
  peerPorts: EtcdHttpClient, peerUrl: string, leaseId: string, timeoutMs: number
): Promise<boolean> {
  const answer = await peerPorts.post(peerUrl, PATH, requestFor(leaseId), timeoutMs)
  return typeof answer === 'object' && (answer.status === 200 || answer.text.trim() === KNOWN)
}

/** A LeaseInternalRequest: field 1 is a LeaseTimeToLiveRequest, whose field 1 is the ID. */
function requestFor (leaseId: string): Buffer {
  const id: number[] = []
  let rest = BigInt(leaseId)
  for (; rest > 127n; rest >>= 7n) id.push(Number(rest & 127n) | 128)
  id.push(Number(rest))
  return Buffer.from([0x0a, id.length + 1, 0x08, ...id])
}
