/**
 * Tracks joiners that fail the reachability challenge. The entries are shown to operators and never affect admission.
 */
import type { AdmissionDeps, KeyValue } from '../ports.ts'
import type { ClusterView, JoinerIdentity, JoinRequest, UnreachableJoiner } from '../rules/types.ts'
import { parseJoiner } from './codec.ts'

export const UNREACHABLE_PREFIX = 'unreachable/'

/** An unreachable joiner retries every 5 s, which renews its entry. */
const TTL_MS = 15_000
const CALL_TIMEOUT_MS = 2_000
const MAX_ENTRIES = 16

/** Allows one new entry per view. Otherwise concurrent requests would all see the same count and exceed the limit. */
const usedViews = new WeakSet<ClusterView>()

/** Decodes the entry of an unreachable joiner. Returns undefined if it is malformed. */
export function decodeUnreachable ({ value, leaseId }: KeyValue): UnreachableJoiner | undefined {
  const joiner = parseJoiner(value)
  return joiner && { node: joiner.node, peerAddress: joiner.peerAddress, leaseId }
}

/** Creates or renews the entry of an unreachable joiner. Ignores etcd failures and never rejects. */
export async function recordUnreachable (
  { store }: AdmissionDeps, view: ClusterView, { node, peerAddress }: JoinRequest
): Promise<void> {
  const options = { timeoutMs: CALL_TIMEOUT_MS }
  const existing = view.unreachable.find(joiner => joiner.node === node && joiner.peerAddress === peerAddress)
  if (existing !== undefined) {
    await store.leaseKeepAlive(existing.leaseId, options)
    return
  }
  if (view.stale || usedViews.has(view) || view.unreachable.length >= MAX_ENTRIES) return
  usedViews.add(view)
  const granted = await store.leaseGrant(TTL_MS, options)
  if (!granted.ok) return
  const key = UNREACHABLE_PREFIX + node
  const value = JSON.stringify({ node, peerAddress } satisfies JoinerIdentity)
  await store.txn({ compare: [], success: [{ op: 'put', key, value, leaseId: granted.value }] }, options)
}
