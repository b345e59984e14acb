/** Escapes untrusted text for terminals, so that it cannot move the cursor, or hide or reorder other output. */

/** Control and format characters, line separators and unpaired surrogates. */
const NON_PRINTABLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu

/**
 * Replaces non-printable characters, including line breaks, with escapes such as `\u001b`.
 * @param prefix the text that precedes each hexadecimal code unit
 */
export function sanitize (text: string, prefix = '\\u'): string {
  return text.replace(NON_PRINTABLE, char => {
    return char.split('').map(unit => prefix + unit.charCodeAt(0).toString(16).padStart(4, '0')).join('')
  })
}

/** Like {@link sanitize}, but preserves newlines and tabs. Sanitized JSON still parses to the same value. */
export function sanitizeLines (text: string): string {
  return text.replace(/[^\n\t]+/g, part => sanitize(part))
}

/** Quotes an argument for a POSIX shell if necessary, so that a suggested command is safe to paste. */
export function quoteShellArg (text: string): string {
  return /^[\w%+,./:=@-]+$/.test(text) ? text : `'${sanitize(text).replaceAll('\'', '\'\\\'\'')}'`
}

/** Renders a command's result as lossless JSON, or as text by passing a sanitized copy to `formatText`. */
export function formatOutput<T> (result: T, isJson: boolean, formatText: (result: T) => string, indent = 2): string {
  const json = JSON.stringify(result, undefined, indent)
  if (isJson) return sanitizeLines(json)
  const sanitizeValue = (_key: string, value: unknown): unknown => typeof value === 'string' ? sanitize(value) : value
  return formatText(JSON.parse(json, sanitizeValue) as T).trimEnd()
}
