/** Creates the IDs of an election, which all have 32 hexadecimal digits. */
import { hash, randomBytes } from 'node:crypto'

/** Returns a disk ID, a process ID or a nonce. */
export function randomId (): string {
  return randomBytes(16).toString('hex')
}

/** Returns an ID that depends only on `parts`. */
export function deriveId (...parts: ReadonlyArray<string | number>): string {
  return hash('sha256', JSON.stringify(parts)).slice(0, 32)
}
