/** Writing to this host's own places. */
import { rename, rm, writeFile } from 'node:fs/promises'

/**
 * Replaces a file once all of the new one is on the disk. Whoever runs the old one goes on with it. A link is replaced
 * itself, not what it leads to: that may be `/dev/null`.
 */
export async function replaceFile (path: string, content: string | Buffer, mode: number): Promise<void> {
  const fresh = `${path}.new`
  try {
    await rm(fresh, { force: true })
    await writeFile(fresh, content, { mode, flush: true })
    await rename(fresh, path)
  } catch (error) {
    await rm(fresh, { force: true })
    throw error
  }
}
