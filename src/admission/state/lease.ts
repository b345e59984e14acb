/**
 * Holds a lease, and stops trusting it before etcd can let it expire. The lease of the etcd3 package reports its loss
 * only after 2 × TTL, when somebody else may have taken the lock (etcd3 #155). Here trust ends 0.8 × TTL after the last
 * answered keep-alive was *sent*, and etcd counts the TTL from a later moment.
 */
import type { Op, EtcdResult, AdmissionDeps } from '../ports.ts'

/** The share of the TTL for which a lease is trusted. The rest covers clock drift and calls under way. */
const TRUSTED_SHARE = 0.8
/** More than one, since one may get lost. */
const KEEPALIVES_PER_TTL = 3
/** The pause after a failed keep-alive or revoke. */
const RETRY_MS = 200
const CALL_TIMEOUT_MS = 2_000

export interface HeldLease {
  /** Aborts when the lease is released, lost, or can no longer be trusted. */
  readonly signal: AbortSignal
  /** False once the lease can no longer be trusted, even before `signal` can fire (after a frozen process wakes). */
  isHeld: () => boolean
  /** How long the lease can be trusted without another keep-alive; 0 when it is over. Milliseconds. */
  remainingMs: () => number
  /** Revokes the lease. If that fails repeatedly, it expires by itself. */
  release: () => Promise<void>
  /** Lets the lease expire, which takes up to its whole TTL. */
  abandon: () => void
}

/** The lease of one key. */
interface KeyLease extends HeldLease {
  readonly leaseId: string
  /** The revision at which the key was created. */
  readonly revision: bigint
}

/**
 * Creates a key under a lease of its own, and keeps the lease alive. If the reply is lost, the lease is revoked: that
 * deletes the key if it was written, and makes the transaction fail if it has yet to arrive.
 *
 * @param also what is done with it, in the same transaction
 * @returns `value` is undefined if the key already exists
 */
export async function createLeasedKey (
  world: AdmissionDeps,
  key: string,
  value: string,
  ttlMs: number,
  also: readonly Op[] = []
): Promise<EtcdResult<KeyLease | undefined>> {
  const sentAtMs = world.clock.now()
  const granted = await world.store.leaseGrant(ttlMs, { timeoutMs: CALL_TIMEOUT_MS })
  if (!granted.ok) return granted
  const leaseId = granted.value
  const written = await world.store.txn({
    compare: [{ key, createRevision: 0n }],
    success: [{ op: 'put', key, value, leaseId }, ...also]
  }, { timeoutMs: CALL_TIMEOUT_MS })
  if (written.ok && written.value.succeeded) {
    const { revision } = written.value
    return { ok: true, value: { ...holdLease(world, leaseId, sentAtMs, ttlMs), leaseId, revision } }
  }
  await revokeLease(world, leaseId)
  return written.ok ? { ok: true, value: undefined } : written
}

/** @param sentAtMs when the grant was sent, on the world's clock */
function holdLease ({ clock, store, logger: journal }: AdmissionDeps, leaseId: string, sentAtMs: number, ttlMs: number): HeldLease {
  const over = new AbortController()
  const intervalMs = ttlMs / KEEPALIVES_PER_TTL
  let trustedUntilMs = sentAtMs + TRUSTED_SHARE * ttlMs
  const remainingMs = (): number => over.signal.aborted ? 0 : Math.max(0, trustedUntilMs - clock.now())

  /** No call and no pause takes longer than `remainingMs`, so the loop ends in time. */
  async function keepAlive (): Promise<void> {
    await clock.sleep(Math.min(intervalMs, remainingMs()), over.signal)
    while (remainingMs() > 0) {
      const atMs = clock.now()
      const timeoutMs = Math.min(intervalMs, remainingMs())
      const kept = await store.leaseKeepAlive(leaseId, { timeoutMs, signal: over.signal })
      if (kept.ok) trustedUntilMs = atMs + TRUSTED_SHARE * ttlMs
      else if (kept.failure.kind === 'lease-not-found') break
      await clock.sleep(Math.min(kept.ok ? intervalMs : RETRY_MS, remainingMs()), over.signal)
    }
    over.abort()
  }
  void keepAlive()

  return {
    signal: over.signal,
    isHeld: () => remainingMs() > 0,
    remainingMs,
    abandon () { over.abort() },
    async release () {
      over.abort()
      await revokeLease({ clock, store, logger: journal }, leaseId)
    }
  }
}

/** After this many tries the lease is left to expire. */
const REVOKE_TRIES = 3
const REVOKE_TIMEOUT_MS = 1_000

/** Revokes a lease. A failed try is repeated, since revoking twice does no harm. */
export async function revokeLease (
  { clock, store, logger: journal }: Pick<AdmissionDeps, 'clock' | 'store' | 'logger'>,
  leaseId: string
): Promise<void> {
  for (let tries = 0; tries < REVOKE_TRIES; tries++) {
    const revoked = await store.leaseRevoke(leaseId, { timeoutMs: REVOKE_TIMEOUT_MS })
    if (revoked.ok) return
    await clock.sleep(RETRY_MS)
  }
  journal.warn({ leaseId }, 'a lease could not be revoked; it expires by itself')
}
