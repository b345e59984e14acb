import { isDeepStrictEqual } from 'node:util'
import { errorMessage } from '../lib/errors.ts'
import type { Logger } from '../lib/logger.ts'
import { writeStateFile } from '../lib/state-file.ts'

/**
 * Returns a function that writes a value to a state file in the background, unless the file already has it. Call it
 * periodically, because only the next call retries a failed write.
 * @param path undefined to save nothing
 * @param event identifies the warning about a failed write
 * @param saved what the file contains now, if that is known
 */
export function createStateSaver<T extends object> (
  path: string | undefined, logger: Logger, event: string, saved?: T
): (value: T) => void {
  if (path === undefined) return () => undefined
  let latest: T | undefined
  let isWriting = false
  let hasReportedFailure = false
  // One write at a time, so that an older value cannot replace a newer one.
  const flush = async (): Promise<void> => {
    isWriting = true
    try {
      while (latest !== undefined && !isDeepStrictEqual(latest, saved)) {
        const value = latest
        await writeStateFile(path, value)
        saved = value
        hasReportedFailure = false
      }
    } catch (error) {
      // The file may have either value now.
      saved = undefined
      if (!hasReportedFailure) logger.warn({ event, detail: errorMessage(error) }, `cannot write ${path}; retrying`)
      hasReportedFailure = true
    }
    isWriting = false
  }
  return value => {
    latest = value
    if (!isWriting) void flush()
  }
}
