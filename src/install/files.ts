import { rename, rm, writeFile } from 'node:fs/promises'

/**
 * Replaces a file atomically, so processes that are executing the old file are unaffected. A symlink is replaced
 * rather than followed, because it may point to `/dev/null`.
 */
export async function replaceFile (path: string, content: string | Buffer, mode: number): Promise<void> {
  const tempPath = `${path}.new`
  try {
    await rm(tempPath, { force: true })
    await writeFile(tempPath, content, { mode, flush: true })
    await rename(tempPath, path)
  } catch (error) {
    await rm(tempPath, { force: true })
    throw error
  }
}
