/** What members, joiners and servers say, made fit for a terminal: it must not move the cursor, hide or turn text. */

/** Control and format characters, line breaks, and halves of characters. */
const UNSEEN = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu

/**
 * One line, in which characters that cannot be seen are shown by their codes, as `\u001b`.
 * @param escape what stands before a code
 */
export function sanitize (text: string, escape = '\\u'): string {
  return text.replace(UNSEEN, char => {
    return char.split('').map(unit => escape + unit.charCodeAt(0).toString(16).padStart(4, '0')).join('')
  })
}

/** As {@link sanitize}, but line breaks and tabs stay. JSON stays the same JSON. */
export function sanitizeLines (text: string): string {
  return text.replace(/[^\n\t]+/g, part => sanitize(part))
}

/** A result for programs, exactly as it is, or in words, in which each text of the result is one harmless line. */
export function formatOutput<T> (result: T, isJson: boolean, inWords: (result: T) => string, indent = 2): string {
  const json = JSON.stringify(result, undefined, indent)
  if (isJson) return sanitizeLines(json)
  const calm = (_key: string, value: unknown): unknown => typeof value === 'string' ? sanitize(value) : value
  return inWords(JSON.parse(json, calm) as T).trimEnd()
}
