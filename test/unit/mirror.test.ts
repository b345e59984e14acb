/** Checks that a unit test has the path and the name of the file that it tests. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { REPO_ROOT } from '../support/executable.ts'

/** A test's path is relative to one of these. The last has routes/, scripts/ and demo/. */
const SOURCE_ROOTS = ['src', 'test', '.']

/** The tests that have no such file. */
const EXCEPTIONS = [
  // They check the repository, or files that are not TypeScript.
  'architecture', 'cli/quoted-commands', 'docs', 'k0sctl-example', 'lint', 'mirror', 'platforms/systemd/sync-loop',
  'playbooks', 'workflows',
  // They give one kind of input to many modules.
  'cli/files-as-saved', 'cluster/rotation/fixtures', 'fixtures', 'slow/fuzz',
  // They follow one situation through several modules.
  'admission/external-learner', 'admission/stale-view', 'cluster/restore/abandon', 'cluster/restore/restore',
  'cluster/rotation/files', 'member/join/no-verdict', 'routes/token-limits', 'slow/crowd', 'slow/queue-order'
]

const unmatched = readdirSync(import.meta.dirname, { recursive: true, encoding: 'utf8' })
  .filter(file => file.endsWith('.test.ts'))
  .map(file => file.slice(0, -'.test.ts'.length))
  .filter(name => !SOURCE_ROOTS.some(root => existsSync(join(REPO_ROOT, root, `${name}.ts`))))

t.test('each unit test has a source file of its name', async t => {
  t.same(unmatched.filter(name => !EXCEPTIONS.includes(name)), [])
})

t.test('each exception is still needed', async t => {
  t.same(EXCEPTIONS.filter(name => !unmatched.includes(name)), [])
})
