/** When a member's next sync is due. */
// eslint-disable-next-line no-restricted-imports -- the schedule is only a hint, and is updated on a full disk too
import { readFile, writeFile } from 'node:fs/promises'
import { systemClock } from '../../lib/clock.ts'
import * as durable from '../../lib/durable.ts'
import { renewalTimeMs } from '../../pki/validity.ts'
import type { Validity } from '../../pki/validity.ts'
import { MemberDir } from '../state/directory.ts'

/**
 * Holds the time of the next sync, in seconds since the epoch. Any process may renew the certificate, so the schedule
 * must be shared. deploy/systemd/sync-loop.sh reads this file too.
 */
export const SCHEDULE_FILE = 'next-sync'

export const SYNC_INTERVAL_MS = 5 * 60_000
/** Applies after any failure. */
const RETRY_INTERVAL_MS = 60_000
export const MIN_SYNC_INTERVAL_MS = 5_000
const SCHEDULE_POLL_MS = 10_000

/** Returns the delay after a sync, which is shorter if that has failed or the certificate is due sooner. */
export function nextSyncDelayMs (isComplete: boolean, certificate: Validity | undefined): number {
  const intervalMs = isComplete ? SYNC_INTERVAL_MS : RETRY_INTERVAL_MS
  return certificate === undefined ? intervalMs : Math.min(intervalMs, renewalDelayMs(certificate))
}

/** Returns the time until the certificate is due. After that, allows for several attempts before it expires. */
function renewalDelayMs (validity: Validity): number {
  const untilDueMs = renewalTimeMs(validity) - Date.now()
  return untilDueMs > 0 ? untilDueMs : Math.abs(validity.notAfterMs - Date.now()) / 4
}

/** Sets the time of the next sync. Never rejects. */
export async function scheduleSync (memberDir: MemberDir, delayMs: number): Promise<void> {
  // Best effort: without the file, the next sync runs early.
  await writeFile(memberDir.join(SCHEDULE_FILE), `${Math.ceil((Date.now() + delayMs) / 1_000)}\n`, { mode: 0o600 })
    .catch(() => undefined)
}

/** Makes the next sync due immediately. */
export async function requestSync (memberDir: MemberDir): Promise<void> {
  // Best effort: a read-only disk must not stop a member.
  await durable.remove(memberDir.join(SCHEDULE_FILE)).catch(() => undefined)
}

/** Sleeps in short steps, because another process may change the schedule. */
export async function waitUntilDue (memberDir: MemberDir, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const delayMs = await readDelayMs(memberDir)
    if (delayMs <= 0) return
    await systemClock.sleep(Math.min(delayMs, SCHEDULE_POLL_MS), signal)
  }
}

/** Returns the time until the next sync is due, which is not positive if it is due now. */
export async function readDelayMs (memberDir: MemberDir): Promise<number> {
  const text = await readFile(memberDir.join(SCHEDULE_FILE), 'utf8').catch(() => '0')
  const delayMs = Number(text) * 1_000 - Date.now()
  // The schedule is rounded up to a second. Any longer delay means that the clock was set back.
  return delayMs <= SYNC_INTERVAL_MS + 1_000 ? delayMs : 0
}
