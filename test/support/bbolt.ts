/** Helpers that corrupt bbolt files. */
import { readFile, writeFile } from 'node:fs/promises'

/** Returns a mutable view of the root page of the newest transaction. */
export function rootPage (database: Buffer): Buffer {
  const pageSize = database.readUInt32LE(24)
  const meta = database.readBigUInt64LE(64) > database.readBigUInt64LE(pageSize + 64) ? 0 : pageSize
  const start = Number(database.readBigUInt64LE(meta + 32)) * pageSize
  return database.subarray(start, start + pageSize)
}

/** Zeroes the root page of a database file. */
export async function zeroRootPage (path: string): Promise<void> {
  const database = await readFile(path)
  rootPage(database).fill(0)
  await writeFile(path, database)
}
