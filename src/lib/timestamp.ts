/** Parses an RFC 3339 or HTTP date into milliseconds since the epoch. Returns undefined if missing or malformed. */
export function parseTimestamp (text: string | undefined): number | undefined {
  if (text === undefined) return undefined
  const timeMs = Date.parse(text)
  return Number.isNaN(timeMs) ? undefined : timeMs
}
