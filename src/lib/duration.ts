/** Durations as people write them: `500ms`, `90s`, `5m`, `1h30m` (Go's notation, as etcd and k0s have it). */

const UNITS_MS: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000 }
/** A hundred years: more is a typing error, and etcd's longest lease is some 285 years. */
const MAX_MS = 100 * 365 * 24 * 3_600_000

export type ParsedDuration =
  | { readonly ok: true, readonly ms: number }
  | { readonly ok: false, readonly message: string }

/** @returns whole milliseconds, or what is wrong with the text. `0` needs no unit. */
export function parseDuration (text: string): ParsedDuration {
  if (text === '0') return { ok: true, ms: 0 }
  if (!/^(\d+(\.\d+)?(ms|s|m|h))+$/.test(text)) {
    const problem = /^\d+(\.\d+)?$/.test(text) ? 'has no unit' : 'is not a duration'
    return { ok: false, message: `${JSON.stringify(text)} ${problem}: write for example 500ms, 90s, 5m or 1h30m` }
  }
  let ms = 0
  for (const [, count = '', unit = ''] of text.matchAll(/(\d+(?:\.\d+)?)(ms|s|m|h)/gy)) {
    ms += Number(count) * (UNITS_MS[unit] ?? 0)
  }
  if (ms > MAX_MS) return { ok: false, message: `${text} is too long` }
  return { ok: true, ms: Math.round(ms) }
}

/** Writes whole milliseconds in the shortest form that {@link parseDuration} reads back. */
export function formatDuration (ms: number): string {
  if (ms === 0) return '0s'
  let text = ''
  let left = ms
  for (const unit of ['h', 'm', 's', 'ms']) {
    const size = UNITS_MS[unit] ?? 1
    const count = Math.floor(left / size)
    if (count > 0) text += `${count}${unit}`
    left -= count * size
  }
  return text
}
