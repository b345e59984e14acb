/**
 * Runs many unit test files in one process, because starting a process under tap takes longer than most of them do.
 * Each file also runs alone: `npm test FILE`. Those in test/unit/slow are left to `npm run test:rest`.
 *
 * `npm test` starts all of its files at once, so the shards use the CPU while the integration tests wait for etcd.
 *
 * The files share tap's root test, so they must not register hooks or fixtures on it.
 */
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import t from 'tap'

const TEST_DIR = join(import.meta.dirname, '..', '..')

/**
 * Runs one share of the files in test/unit, one file at a time.
 * @param shard counts from 1
 */
export async function runShard (shard: number, shardCount: number): Promise<void> {
  const files = readdirSync(join(TEST_DIR, 'unit'), { recursive: true })
    .map(name => join('unit', String(name)))
    .filter(file => file.endsWith('.test.ts') && !file.startsWith('unit/slow/'))
  let isComplete = false
  // tap ends a root test that has a teardown as soon as it is idle, and reports the tests so far as a success.
  t.once('end', () => {
    if (isComplete) return
    console.error('the shard ended early; look for a file that registers a hook on the root test')
    process.exitCode = 1
  })
  for (const file of files.sort().filter((_, index) => index % shardCount === shard - 1)) {
    t.comment(`test/${file}`)
    await import(pathToFileURL(join(TEST_DIR, file)).href)
    if (!t.idle) await once(t, 'idle')
  }
  isComplete = true
}
