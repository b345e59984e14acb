/** The `wait` preference of the Prefer header (RFC 7240). */

const MAX_WAIT_SECONDS = 60

/** Returns the requested wait in whole seconds, capped at 60, or undefined if the header has no valid `wait`. */
export function parsePreferWait (header: string | readonly string[] | undefined): number | undefined {
  const preferences = (typeof header === 'string' ? [header] : header ?? []).flatMap(value => value.split(','))
  for (const preference of preferences) {
    // RFC 7240, section 2: names are case-insensitive, values may be quoted, and parameters follow a semicolon.
    // If a preference is repeated, the first occurrence wins.
    const match = /^\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:;.*)?$/i.exec(preference)
    if (match !== null) return Math.min(MAX_WAIT_SECONDS, Number(match[1]))
  }
  return undefined
}
