/** Structured logging. Logs go to stderr; stdout is reserved for command output. */
import { pino } from 'pino'
import type { Logger as PinoLogger } from 'pino'
import pretty from 'pino-pretty'
import { sanitize } from './sanitize.ts'

/** The subset of pino's interface that code outside the HTTP layer depends on. */
export interface Logger {
  info: (fields: Readonly<Record<string, unknown>>, message: string) => void
  warn: (fields: Readonly<Record<string, unknown>>, message: string) => void
}

/** Matches the secret part of a token, which would otherwise leak if the token is passed where a path is expected. */
const SECRETS = new RegExp([
  /(?<=(?:\b|%2F)[a-z0-9]{6}(?:\.|%2E))[a-z0-9]{16}\b/, // A bearer token: <id>.<secret>
  /(?<=(?:\b|%2F)[a-f0-9]{1,16}(?:\.|%2E))[a-z0-9]{32}\b/, // A member token: <member ID>.<secret>
  /(?<=H4sI)[\w+/=%-]+/ // A join token: base64-encoded gzip always starts with H4sI.
].map(({ source }) => source).join('|'), 'gi')

/** Options shared by all loggers. Redaction runs on the serialized line, so that it covers every field. */
export const LOG_OPTIONS = {
  base: null,
  hooks: {
    // The backslash is doubled because pino-pretty decodes JSON escapes and strips only some control characters.
    streamWrite: (line: string) => `${sanitize(line.trimEnd(), '\\\\u').replace(SECRETS, '[secret]')}\n`
  }
} as const

/**
 * Creates a logger that writes synchronously to stderr.
 * @param format `pretty` or `json`; defaults to `pretty` on a terminal
 */
export function createLogger (level: string, format: string | undefined): PinoLogger {
  const options = { ...LOG_OPTIONS, level }
  const isPretty = format === undefined ? process.stderr.isTTY : format === 'pretty'
  return isPretty
    ? pino(options, pretty({ destination: 2, sync: true, ignore: 'reqId', translateTime: 'HH:MM:ss' }))
    : pino(options, pino.destination({ dest: 2, sync: true }))
}
