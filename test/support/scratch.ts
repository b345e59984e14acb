import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Teardown } from './etcd.ts'

/** Creates a directory for small files, in memory if possible, because every write of a state file calls fsync. */
export function scratchDirectory (t: Teardown): string {
  const directory = mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'lockkeeper-'))
  t.teardown(() => { rmSync(directory, { recursive: true, force: true }) })
  return directory
}
