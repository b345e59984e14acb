/** The `wait` preference of the Prefer header (RFC 7240). */

/** No request is held for longer. Seconds. */
const MAX_WAIT_S = 60

/**
 * @param header as Node gives it
 * @returns how long the client wants to wait, in whole seconds from 0 to 60; undefined without a valid preference
 */
export function parsePreferWait (header: string | readonly string[] | undefined): number | undefined {
  const preferences = (typeof header === 'string' ? [header] : header ?? []).flatMap(value => value.split(','))
  for (const preference of preferences) {
    // RFC 7240, 2: names are case-insensitive, values may be quoted, parameters follow a semicolon, the first wins.
    const match = /^\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:;.*)?$/i.exec(preference)
    if (match !== null) return Math.min(MAX_WAIT_S, Number(match[1]))
  }
  return undefined
}
