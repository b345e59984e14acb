/** Joiners that the servers do not find at their addresses. Nothing depends on these notes: they are for people. */
import type { KeyValue, AdmissionDeps } from '../ports.ts'
import type { ClusterView, JoinRequest, UnreachableJoiner } from '../rules/types.ts'
import { parseJoiner } from './codec.ts'

export const UNREACHABLE_PREFIX = 'unreachable/'

/** Such a joiner asks again every 5 s. */
const TTL_MS = 15_000
const CALL_TIMEOUT_MS = 2_000
const MAX_NOTES = 16
/** One new note for each view: a crowd must not get past the limit. */
const noted = new WeakSet<ClusterView>()

export function parseUnreachable ({ value, leaseId }: KeyValue): UnreachableJoiner | undefined {
  const joiner = parseJoiner(value)
  return joiner && { node: joiner.node, peerAddress: joiner.peerAddress, leaseId }
}

/** Never rejects. */
export async function noteUnreachable (
  { store }: AdmissionDeps, view: ClusterView, { node, peerAddress }: JoinRequest
): Promise<void> {
  const call = { timeoutMs: CALL_TIMEOUT_MS }
  const before = view.unreachable.find(joiner => joiner.node === node && joiner.peerAddress === peerAddress)
  if (before !== undefined) {
    await store.leaseKeepAlive(before.leaseId, call)
    return
  }
  if (view.stale || noted.has(view) || view.unreachable.length >= MAX_NOTES) return
  noted.add(view)
  const granted = await store.leaseGrant(TTL_MS, call)
  if (!granted.ok) return
  const value = JSON.stringify({ node, peerAddress })
  await store.txn({
    compare: [], success: [{ op: 'put', key: UNREACHABLE_PREFIX + node, value, leaseId: granted.value }]
  }, call)
}
