/**
 * Reads and writes the small files in a data directory. Their owner is often not the reader, so the content is
 * untrusted. Root must read them as that owner (see privileges.ts), so that a symlink grants no additional access.
 */
import { constants } from 'node:fs'
import { open } from 'node:fs/promises'
import * as durable from './durable.ts'
import { ignoreNotFound } from './errors.ts'
import { sanitize } from './sanitize.ts'

const MAX_BYTES = 2 ** 20

/** The malformed files that have been reported. A process may read a file many times. */
const reportedPaths = new Set<string>()
let warn = (message: string): void => { process.stderr.write(`warning: ${sanitize(message)}\n`) }

/** Sends this process's warnings about malformed files to `listener`, instead of printing them. */
export function onMalformedFile (listener: (message: string) => void): void {
  warn = listener
}

/**
 * Reads a state file. A FIFO, a device or an implausibly large file counts as empty.
 * @returns undefined if the file does not exist
 * @throws Error if it exists but cannot be read
 */
export async function readStateFile (path: string): Promise<string | undefined> {
  const file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK | constants.O_NOCTTY).catch(ignoreNotFound)
  if (file === undefined) return undefined
  try {
    // The size of a FIFO or a device is 0.
    const { size } = await file.stat()
    if (size === 0 || size > MAX_BYTES) return ''
    const { buffer, bytesRead } = await file.read(Buffer.alloc(size), 0, size, 0)
    return buffer.toString('utf8', 0, bytesRead)
  } finally {
    await file.close()
  }
}

/**
 * Reads and validates a JSON state file. A malformed file causes a warning and no error, because a member that has its
 * data must start.
 * @param parse from `jsonParser` in json.ts
 * @param onMalformed may throw, if a malformed file must not be mistaken for a missing one
 * @returns undefined if the file is missing or malformed
 * @throws Error if it exists but cannot be read
 */
export async function readJsonFile<T> (
  path: string, parse: (text: string) => T | undefined, onMalformed?: () => void
): Promise<T | undefined> {
  const text = await readStateFile(path)
  if (text === undefined) return undefined
  const value = parse(text)
  if (value !== undefined) {
    reportedPaths.delete(path)
    return value
  }
  onMalformed?.()
  if (!reportedPaths.has(path)) {
    reportedPaths.add(path)
    warn(`ignoring ${path}: it is damaged, or has a format that this version does not know. If another version of ` +
      'Lockkeeper wrote it, run that version')
  }
  return undefined
}

/** Writes a JSON state file atomically. Only its owner can read it. */
export async function writeStateFile (path: string, value: object): Promise<void> {
  await durable.writeFile(path, `${JSON.stringify(value, undefined, 2)}\n`, 0o600)
}
