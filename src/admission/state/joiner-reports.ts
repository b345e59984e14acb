/**
 * Reports through which a server tells the others about a joiner that only it can see. Each is a key under a
 * lease that nothing renews in the background, so it disappears once the joiner stops retrying.
 *
 * The writers ignore etcd failures and never reject. Only successors affect decisions; the rest are shown to operators.
 */
import { hexId } from '../../lib/etcd.ts'
import type { KeyValue, MemberId, Store } from '../../lib/etcd.ts'
import { WRITE_TIMEOUT_MS } from '../../lib/timeouts.ts'
import type { AdmissionDeps } from '../ports.ts'
import type { Policy } from '../rules/policy.ts'
import type {
  ClusterView, JoinerIdentity, JoinRequest, UnreachableJoiner, Wait, WaitingReplacement
} from '../rules/types.ts'
import { parseJoiner } from './codec.ts'

export const UNREACHABLE_PREFIX = 'unreachable/'
export const REPLACEMENTS_PREFIX = 'replacements/'
export const SUCCESSORS_PREFIX = 'successors/'

/** An unreachable joiner retries every 5 s, which renews its report. */
const UNREACHABLE_TTL_MS = 15_000
const MAX_UNREACHABLE_JOINERS = 16
/** The minimum time between writes of a replacement's report, however many requests are waiting. */
const REPLACEMENT_INTERVAL_MS = 5_000
const SUCCESSOR_TTL_MS = 10_000
const CALL_OPTIONS = { timeoutMs: WRITE_TIMEOUT_MS }

async function putReport (store: Store, key: string, report: object, ttlMs: number): Promise<void> {
  const granted = await store.leaseGrant(ttlMs, CALL_OPTIONS)
  if (!granted.ok) return
  const put = { op: 'put', key, value: JSON.stringify(report), leaseId: granted.value } as const
  await store.txn({ compare: [], success: [put] }, CALL_OPTIONS)
}

/** Allows one new report per view. Otherwise concurrent requests would all see the same count and exceed the limit. */
const usedViews = new WeakSet<ClusterView>()

/** Creates or renews the report of a joiner that failed the reachability challenge. */
export async function recordUnreachable (
  { store }: AdmissionDeps, view: ClusterView, { node, peerAddress }: JoinRequest
): Promise<void> {
  const existing = view.unreachable.find(joiner => joiner.node === node && joiner.peerAddress === peerAddress)
  if (existing !== undefined) {
    await store.leaseKeepAlive(existing.leaseId, CALL_OPTIONS)
    return
  }
  if (view.stale || usedViews.has(view) || view.unreachable.length >= MAX_UNREACHABLE_JOINERS) return
  usedViews.add(view)
  await putReport(store, UNREACHABLE_PREFIX + node, { node, peerAddress } satisfies JoinerIdentity, UNREACHABLE_TTL_MS)
}

/** Decodes the report of an unreachable joiner. Returns undefined if it is malformed. */
export function decodeUnreachable ({ value, leaseId }: KeyValue): UnreachableJoiner | undefined {
  const joiner = parseJoiner(value)
  return joiner && { node: joiner.node, peerAddress: joiner.peerAddress, leaseId }
}

/** Logs a wait and writes a report, if the wait delays the replacement of a voter. */
export type ReplacementReporter = (wait: Wait) => Promise<void>

/** Creates a server replica's reporter. Only the joiner's server knows how long the voter has been down. */
export function createReplacementReporter (deps: AdmissionDeps, policy: () => Policy): ReplacementReporter {
  const { clock, logger, store } = deps
  const writtenAtMs = new Map<string, number>()
  return async ({ replacement, detail }) => {
    if (replacement === undefined) return
    const { memberId, isVerified } = replacement
    // Separate keys prevent an impostor from overwriting the report of the member's own host.
    const key = `${REPLACEMENTS_PREFIX}${hexId(memberId)}/${isVerified ? 'verified' : 'unverified'}`
    const ageMs = clock.now() - (writtenAtMs.get(key) ?? -Infinity)
    if (ageMs < REPLACEMENT_INTERVAL_MS) return
    writtenAtMs.set(key, clock.now())
    const { queueTtlMs } = policy()
    if (ageMs > queueTtlMs) {
      const fields = { event: 'replacement-delayed', member: hexId(memberId), detail }
      logger.warn(fields, 'joiner is waiting to replace a voter')
    }
    await putReport(store, key, { ...replacement, recordedAt: clock.date() } satisfies WaitingReplacement, queueTtlMs)
  }
}

/** Records that a joiner is ready to take a dead voter's place. */
export async function recordSuccessor ({ store }: AdmissionDeps, memberId: MemberId, node: string): Promise<void> {
  await putReport(store, SUCCESSORS_PREFIX + hexId(memberId), { memberId, node }, SUCCESSOR_TTL_MS)
}
