/** Logging for one-shot commands. */
import { SILENT } from '../../admission/ports.ts'
import type { JoinJournal } from '../../admission/ports.ts'
import { harmless } from '../../lib/sanitize.ts'

/** Prints warnings to stderr and discards everything else. */
export const WARNINGS_ONLY: JoinJournal = {
  ...SILENT,
  warn (fields, message) {
    const details = Object.entries(fields).map(([name, value]) => `${name}: ${String(value)}`).join(', ')
    process.stderr.write(`${harmless(`warning: ${message} (${details})`)}\n`)
  }
}
