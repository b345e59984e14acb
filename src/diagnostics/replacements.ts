/** Reports the joiners that are waiting to replace a voter. */
import { hexId } from '../admission/rules/types.ts'
import type { ClusterView } from '../admission/rules/types.ts'
import type { ReplacementStatus } from '../api/schemas.ts'
import { formatDuration } from '../lib/duration.ts'

/**
 * Returns the earliest replacement of each voter that is still down.
 * @param nowMs the wall-clock time
 */
export function reportReplacements ({ members, replacements }: ClusterView, nowMs = Date.now()): ReplacementStatus[] {
  return members.filter(({ alive }) => !alive).flatMap(({ id, name }) => {
    const entries = replacements.filter(({ memberId }) => memberId === id).map(entry => {
      // The timestamp may come from another host's clock.
      const ageMs = Math.max(0, nowMs - Date.parse(entry.recordedAt)) || 0
      const remainingSeconds = Math.max(0, Math.ceil((entry.remainingMs - ageMs) / 1_000))
      return { node: name, memberId: hexId(id), verified: entry.isVerified, remainingSeconds }
    })
    return entries.sort((a, b) => a.remainingSeconds - b.remainingSeconds).slice(0, 1)
  })
}

/** Formats when a replacement can proceed, such as "in 4m10s". */
export function formatReplacementTime ({ remainingSeconds }: ReplacementStatus): string {
  return remainingSeconds === 0 ? 'at its next attempt' : `in ${formatDuration(remainingSeconds * 1_000)}`
}
