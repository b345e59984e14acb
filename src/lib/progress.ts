import { formatSize } from './size.ts'

const MIN_INTERVAL_MS = 1_000

/** Receives the number of bytes that an activity, such as `verifying`, has processed so far. */
type ByteProgress = (activity: string, bytes: number, totalBytes: number) => void

/** Returns a listener that reports each further tenth as `verifying: 40% of 2 GB`, at most once a second. */
export function reportPercent (report: (message: string) => void, now = () => performance.now()): ByteProgress {
  let lastMessage: string | undefined
  let reportedAtMs = now()
  return (activity, bytes, totalBytes) => {
    const percent = Math.floor(10 * bytes / totalBytes) * 10
    if (percent === 0 || now() - reportedAtMs < MIN_INTERVAL_MS) return
    const message = `${activity}: ${percent}% of ${formatSize(totalBytes)}`
    if (message === lastMessage) return
    lastMessage = message
    reportedAtMs = now()
    report(message)
  }
}

/** Returns a listener that passes a message on only if it differs from the previous one. */
export function skipRepeats (report?: (message: string) => void): (message: string) => void {
  let lastMessage: string | undefined
  return message => {
    if (message !== lastMessage) report?.(message)
    lastMessage = message
  }
}
