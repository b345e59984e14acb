/** Files that hold one path as plain text, so that deploy/systemd/k0s-guard.conf can read them. */
import * as durable from '../lib/durable.ts'
import { readStateFile } from '../lib/state-file.ts'

/** Returns the path in a file, or undefined if the file is missing, unreadable or damaged. */
export async function readPath (file: string): Promise<string | undefined> {
  const text = await readStateFile(file).catch(() => undefined)
  return text?.startsWith('/') === true ? text.trimEnd() : undefined
}

/** Writes a path to a file, unless it is there already. */
export async function savePath (file: string, path: string): Promise<void> {
  if (await readPath(file) === path) return
  await durable.writeFile(file, `${path}\n`, 0o600)
}
