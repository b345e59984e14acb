/** Logging for one-shot commands. */
import { NOOP_LOGGER } from '../../admission/ports.ts'
import type { AdmissionLogger } from '../../admission/ports.ts'
import { sanitize } from '../../lib/sanitize.ts'

/** Prints warnings to stderr and discards everything else. */
export const WARNINGS_ONLY: AdmissionLogger = {
  ...NOOP_LOGGER,
  warn (fields, message) {
    const details = Object.entries(fields).map(([name, value]) => `${name}: ${String(value)}`).join(', ')
    printWarning(`${message} (${details})`)
  }
}

/** Prints a warning to stderr. */
export function printWarning (message: string): void {
  process.stderr.write(`warning: ${sanitize(message)}\n`)
}

/** Prints to stderr why a command is waiting. */
export function printWait (message: string): void {
  process.stderr.write(`waiting: ${sanitize(message)}\n`)
}
