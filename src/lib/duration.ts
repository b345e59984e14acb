/** Durations in Go's notation, as used by etcd and k0s: `500ms`, `90s`, `5m`, `1h30m`. Also days: `90d`. */
import type { Result } from './result.ts'

const UNITS_MS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }
/** Anything over 100 years is assumed to be a typo. etcd's maximum lease TTL is about 285 years. */
const MAX_MS = 100 * 365 * 24 * 3_600_000

/** Parses a duration into whole milliseconds. Only `0` may omit the unit. */
export function parseDuration (text: string): Result<{ ms: number }> {
  if (text === '0') return { ok: true, ms: 0 }
  if (!/^(\d+(\.\d+)?(ms|s|m|h|d))+$/.test(text)) {
    const problem = /^\d+(\.\d+)?$/.test(text) ? 'has no unit' : 'is not a duration'
    return { ok: false, message: `${JSON.stringify(text)} ${problem}. Use a value such as 500ms, 90s, 1h30m or 7d` }
  }
  let ms = 0
  for (const [, count = '', unit = ''] of text.matchAll(/(\d+(?:\.\d+)?)(ms|s|m|h|d)/gy)) {
    ms += Number(count) * (UNITS_MS[unit] ?? 0)
  }
  if (ms > MAX_MS) return { ok: false, message: `${text} is too long` }
  // It would be rounded to 0, which often means "never".
  if (ms > 0 && ms < 1) return { ok: false, message: `${text} is too short` }
  return { ok: true, ms: Math.round(ms) }
}

/** Formats whole milliseconds in the notation that {@link parseDuration} accepts. */
export function formatDuration (ms: number): string {
  if (ms === 0) return '0s'
  let text = ''
  let remainingMs = ms
  for (const unit of ['h', 'm', 's', 'ms']) {
    const unitMs = UNITS_MS[unit] ?? 1
    const count = Math.floor(remainingMs / unitMs)
    if (count > 0) text += `${count}${unit}`
    remainingMs -= count * unitMs
  }
  return text
}

/** Formats a measured time in seconds, with one decimal below ten seconds: `0.7 s`, `300 s`. */
export function formatSeconds (ms: number): string {
  return ms < 10_000 ? `${(ms / 1_000).toFixed(1)} s` : `${Math.round(ms / 1_000)} s`
}

/** Formats an RFC 3339 UTC timestamp as a date, with the time only if it is less than a day away. */
export function formatExpiry (timestamp: string, nowMs = Date.now()): string {
  const isNear = Math.abs(Date.parse(timestamp) - nowMs) < 24 * 3_600_000
  return isNear ? timestamp.replace(/\.\d+Z$/, 'Z') : timestamp.slice(0, 10)
}
