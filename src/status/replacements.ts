/** Reports the joiners that are waiting to replace a voter. */
import type { ClusterView, WaitingReplacement } from '../admission/rules/types.ts'
import type { ReplacementStatus } from '../api/schemas.ts'
import { formatDuration } from '../lib/duration.ts'
import { hexId } from '../lib/etcd.ts'

/**
 * Returns the earliest replacement of each voter that is still down.
 * @param nowMs the wall-clock time
 */
export function reportReplacements ({ members, replacements }: ClusterView, nowMs = Date.now()): ReplacementStatus[] {
  return members.filter(({ alive }) => !alive).flatMap(({ id, name }) => {
    const entries = replacements.filter(({ memberId }) => memberId === id).map(entry => ({
      node: name, memberId: hexId(id), verified: entry.isVerified, remainingSeconds: secondsLeft(entry, nowMs)
    }))
    return entries.sort((a, b) => a.remainingSeconds - b.remainingSeconds).slice(0, 1)
  })
}

/** Returns the time left on a countdown that a server published. `nowMs` is the wall-clock time. */
export function secondsLeft (entry: Pick<WaitingReplacement, 'remainingMs' | 'recordedAt'>, nowMs: number): number {
  // The timestamp may come from another host's clock.
  const ageMs = Math.max(0, nowMs - Date.parse(entry.recordedAt)) || 0
  return Math.max(0, Math.ceil((entry.remainingMs - ageMs) / 1_000))
}

/** Formats when a replacement can proceed, such as "in 4m10s". */
export function formatReplacementTime ({ remainingSeconds }: ReplacementStatus): string {
  return remainingSeconds === 0 ? 'at its next attempt' : `in ${formatDuration(remainingSeconds * 1_000)}`
}
