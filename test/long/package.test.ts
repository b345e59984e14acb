/** Tests the npm package, which is published without dependencies. */
import { execFileSync, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import t from 'tap'
import { temporaryDirectory } from '../support/server.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const TSC = join(ROOT, 'node_modules', '.bin', 'tsc')

t.test('the type declarations of lockkeeper/joiner require only @types/node', async t => {
  // Outside the checkout, imports cannot resolve to the project's node_modules.
  const outDir = await temporaryDirectory(t)
  execFileSync(TSC, ['--project', 'tsconfig.build.json', '--outDir', outDir], { cwd: ROOT })
  const nodeTypes = join(ROOT, 'node_modules', '@types', 'node', 'index.d.ts')
  const args = ['--noEmit', '--strict', '--module', 'nodenext', nodeTypes, 'member/index.d.ts']
  const { status, stdout } = spawnSync(TSC, args, { cwd: outDir, encoding: 'utf8' })
  t.same({ status, stdout }, { status: 0, stdout: '' })
})
