/** Keeps tokens out of errors and logs, where they would end up if one is passed in place of another argument. */

const JSON_ESCAPE = /\\(?:[\\bfnrt]|u[0-9a-f]{4})/.source
/** An escape, such as `\n` in a line of JSON or `%23` in a URL, hides the word boundary before a token. */
const BOUNDARY = String.raw`(?:\b|_|%(?:25)*[0-9a-f]{2}|${JSON_ESCAPE})`
const DOT = String.raw`(?:\.|%(?:25)*2E)`
/** The rest of a host name: a label that is followed by another, or by a port. */
const LABELS = String.raw`[a-z0-9-]+(?:\.[a-z0-9]|:\d)`
/** A word as long as a secret, within a host name: `switzerlandnorth.example.com`. Nearly every secret has a digit. */
const WORD_BEFORE_DOMAIN = String.raw`[a-z]{16}[a-z0-9-]*\.[a-z0-9-]+\.[a-z]`

const SECRETS = new RegExp([
  `(${JSON_ESCAPE})`, // Not a secret. A match that began inside an escape would leave invalid JSON.
  String.raw`(?<=${BOUNDARY}[a-z0-9]{6}${DOT})(?!${WORD_BEFORE_DOMAIN})[a-z0-9]{16}\b`, // A bearer token: <id>.<secret>
  // A bearer token of the wrong length
  String.raw`(?<=${BOUNDARY}[a-z0-9]{6}\.)(?!${LABELS})(?=[a-z]*\d)(?=\d*[a-z])[a-z0-9]{10,}`,
  String.raw`(?<=${BOUNDARY}[a-f0-9]{1,16}${DOT})[a-z0-9]{32}\b`, // A member token: <member ID>.<secret>
  String.raw`(?<=H4sI)[\w+/=%-]+`, // A join token: base64-encoded gzip always starts with H4sI.
  String.raw`[a-z0-9+/]{160}[\w+/=%-]*` // A join token, even without its beginning
].join('|'), 'gi')

/**
 * Matches every text in which `SECRETS` can find a secret, and must be extended along with it. Few log lines do, and
 * this test takes a fraction of the time, because it has no lookbehind to try at every position.
 */
const POSSIBLE_SECRET = /(?:\.|%(?:25)*2E)[a-z0-9]{10}|H4sI|(?:^|[^a-z0-9+/])[a-z0-9+/]{160}/i

/** Replaces the secret part of every token in `text`. */
export function redact (text: string): string {
  if (!POSSIBLE_SECRET.test(text)) return text
  return text.replace(SECRETS, (_match, escape?: string) => escape ?? '[secret]')
}

/** Truncates a text that is too long. Redacts it first, because a token that is cut in two is no longer recognized. */
export function shorten (text: string, maxLength: number): string {
  return text.length <= maxLength ? text : `${redact(text).slice(0, maxLength)}…`
}

/** Redacts all text that is written to `stream` from now on, including that of commander and other dependencies. */
export function redactStream (stream: NodeJS.WriteStream): void {
  const write = stream.write.bind(stream) as (chunk: unknown, ...rest: unknown[]) => boolean
  stream.write = (chunk, ...rest: unknown[]) => write(typeof chunk === 'string' ? redact(chunk) : chunk, ...rest)
}
