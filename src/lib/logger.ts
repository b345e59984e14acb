/** The log, on stderr: what is on stdout is for people to read or programs to take. */
import { pino } from 'pino'
import type { Logger as PinoLogger } from 'pino'
import pretty from 'pino-pretty'
import { sanitize } from './sanitize.ts'

/** The subset of pino's interface that code outside the HTTP layer depends on. */
export interface Logger {
  info: (fields: Readonly<Record<string, unknown>>, message: string) => void
  warn: (fields: Readonly<Record<string, unknown>>, message: string) => void
}

/**
 * The secret of a token `<id>.<secret>`, and a join token from its first letters on (those of base64 of gzip). Either
 * may be in a path that somebody got wrong, and so in the text of an error.
 */
const SECRETS = /(?<=(?:\b|%2F)[a-z0-9]{6}(?:\.|%2E))[a-z0-9]{16}\b|(?<=H4sI)[\w+/=%-]+/gi

/** For every logger: whole lines of JSON, so texts of errors are covered, and fields that are yet to come. */
export const LOG_OPTIONS = {
  base: null,
  hooks: {
    // pino-pretty shows what is in the JSON, and removes only some characters: hence the two backslashes.
    streamWrite: (line: string) => `${sanitize(line.trimEnd(), '\\\\u').replace(SECRETS, '[secret]')}\n`
  }
} as const

/** @param format pretty or json; undefined for what suits where it goes */
export function createLogger (level: string, format: string | undefined): PinoLogger {
  const options = { ...LOG_OPTIONS, level }
  const isPretty = format === undefined ? process.stderr.isTTY : format === 'pretty'
  return isPretty
    ? pino(options, pretty({ destination: 2, sync: true, ignore: 'reqId', translateTime: 'HH:MM:ss' }))
    : pino(options, pino.destination({ dest: 2, sync: true }))
}
