/**
 * Publishes the joiners that are waiting to replace a voter. Only the server that handles such a joiner knows how long
 * the voter has been down. The entries are shown to operators and never affect admission.
 */
import type { AdmissionDeps } from '../ports.ts'
import type { Policy } from '../rules/policy.ts'
import { hexId } from '../rules/types.ts'
import type { Wait, WaitingReplacement } from '../rules/types.ts'

export const REPLACEMENTS_PREFIX = 'replacements/'

/** The minimum time between writes of an entry, however many requests are waiting. */
const WRITE_INTERVAL_MS = 5_000
const CALL_OPTIONS = { timeoutMs: 2_000 }

/** Logs and stores a wait if it delays a replacement. Ignores etcd failures and never rejects. */
export type ReplacementReporter = (wait: Wait) => Promise<void>

/** Creates a server replica's reporter. As in the queue, an entry expires once its joiner stops retrying. */
export function createReplacementReporter (deps: AdmissionDeps, policy: () => Policy): ReplacementReporter {
  const { clock, logger, store } = deps
  const writtenAtMs = new Map<string, number>()
  return async ({ replacement, detail }) => {
    if (replacement === undefined) return
    const { memberId, isVerified } = replacement
    // Separate keys prevent an impostor from overwriting the entry of the member's own host.
    const key = `${REPLACEMENTS_PREFIX}${hexId(memberId)}/${isVerified ? 'verified' : 'unverified'}`
    const ageMs = clock.now() - (writtenAtMs.get(key) ?? -Infinity)
    if (ageMs < WRITE_INTERVAL_MS) return
    writtenAtMs.set(key, clock.now())
    if (ageMs > policy().queueTtlMs) {
      const fields = { event: 'replacement-delayed', member: hexId(memberId), detail }
      logger.warn(fields, 'joiner is waiting to replace a voter')
    }
    const value = JSON.stringify({ ...replacement, recordedAt: clock.date() } satisfies WaitingReplacement)
    const granted = await store.leaseGrant(policy().queueTtlMs, CALL_OPTIONS)
    if (!granted.ok) return
    await store.txn({ compare: [], success: [{ op: 'put', key, value, leaseId: granted.value }] }, CALL_OPTIONS)
  }
}
