/** Structured logging. Logs go to stderr; stdout is reserved for command output. */
import { pino } from 'pino'
import type { Logger as PinoLogger } from 'pino'
import pretty from 'pino-pretty'
import { redact } from './redact.ts'
import { sanitize } from './sanitize.ts'
import { onMalformedFile } from './state-file.ts'

/** The subset of pino's interface that code outside the HTTP layer depends on. */
export interface Logger {
  info: (fields: Readonly<Record<string, unknown>>, message: string) => void
  warn: (fields: Readonly<Record<string, unknown>>, message: string) => void
}

/** Options shared by all loggers. Redaction runs on the serialized line, so that it covers every field. */
export const LOG_OPTIONS = {
  base: null,
  hooks: {
    // The backslash is doubled because pino-pretty decodes JSON escapes and strips only some control characters.
    streamWrite: (line: string) => `${redact(sanitize(line.trimEnd(), '\\\\u'))}\n`
  }
} as const

/** One line for each entry, rather than for each field. Only a stack trace takes more. */
const PRETTY_OPTIONS = { singleLine: true, ignore: 'reqId', translateTime: 'HH:MM:ss' }

/**
 * Creates the process's logger, which writes synchronously to stderr. It also logs the malformed state files.
 * @param format `pretty` or `json`; defaults to `pretty` on a terminal
 */
export function createLogger (level: string, format: string | undefined): PinoLogger {
  const options = { ...LOG_OPTIONS, level }
  const isPretty = format === undefined ? process.stderr.isTTY : format === 'pretty'
  const logger = isPretty
    ? pino(options, pretty({ ...PRETTY_OPTIONS, destination: 2, sync: true }))
    : pino(options, pino.destination({ dest: 2, sync: true }))
  onMalformedFile(message => { logger.warn({ event: 'state-file-malformed' }, message) })
  return logger
}
