/** Keeps tokens out of errors and logs, where they would end up if one is passed in place of another argument. */

/** In a line of JSON, an escape such as `\n` hides the word boundary before a token. */
const SECRETS = new RegExp([
  /(?<=(?:\b|%2F|\\[nrt])[a-z0-9]{6}(?:\.|%2E))[a-z0-9]{16}\b/, // A bearer token: <id>.<secret>
  /(?<=(?:\b|\\[nrt])[a-z0-9]{6}\.)(?=[a-z]*\d)(?=\d*[a-z])[a-z0-9]{10,}/, // A bearer token of the wrong length
  /(?<=(?:\b|%2F|\\[nrt])[a-f0-9]{1,16}(?:\.|%2E))[a-z0-9]{32}\b/, // A member token: <member ID>.<secret>
  /(?<=H4sI)[\w+/=%-]+/, // A join token: base64-encoded gzip always starts with H4sI.
  /[a-z0-9+/]{160}[\w+/=%-]*/ // A join token, even without its beginning
].map(({ source }) => source).join('|'), 'gi')

/**
 * Matches every text in which `SECRETS` can match, and must be extended along with it. Few log lines do, and this test
 * takes a fraction of the time, because it has no lookbehind to try at every position.
 */
const POSSIBLE_SECRET = /(?:\.|%2E)[a-z0-9]{10}|H4sI|(?:^|[^a-z0-9+/])[a-z0-9+/]{160}/i

/** Replaces the secret part of every token in `text`. */
export function redact (text: string): string {
  return POSSIBLE_SECRET.test(text) ? text.replace(SECRETS, '[secret]') : text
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
