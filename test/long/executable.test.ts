/** Tests the standalone executable and the bundle. Requires root for chroot, and the npm registry to download Node. */
import { execFile } from 'node:child_process'
import { cp, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { findTestEtcd } from '../support/etcd.ts'
import { buildExecutable, EXECUTABLE, REPO_ROOT } from '../support/executable.ts'
import { temporaryDirectory } from '../support/server.ts'

const run = async (file: string, args: readonly string[], env: NodeJS.ProcessEnv = process.env): Promise<string> =>
  (await promisify(execFile)(file, args, { cwd: REPO_ROOT, env })).stdout

t.before(buildExecutable)

t.test('the executable passes the integration and standalone tests', async t => {
  // The nested run must not inherit the variables that tap set for this file.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(_?TAP|NODE_OPTIONS)/.test(name)))
  const args = ['tap', '--reporter=tap', 'test/integration', 'test/long/standalone.test.ts']
  const output = await run('npx', args, { ...env, TEST_EXECUTABLE: EXECUTABLE })
  t.match(output, /# \{ total: (\d+), pass: \1 \}/)
})

t.test('the single-file bundle runs on Node without node_modules', async t => {
  await run('npm', ['run', 'bundle'])
  const directory = await temporaryDirectory(t)
  await cp(join(REPO_ROOT, 'release/lockkeeper.cjs'), join(directory, 'lockkeeper.cjs'))
  const result = await run(process.execPath, [join(directory, 'lockkeeper.cjs'), 'demo', '--joiners=1', '--json'])
  t.match(JSON.parse(result), { with: { clusters: 1, voters: 2 } })
})

t.test('the executable depends only on glibc and etcd', async t => {
  const root = await temporaryDirectory(t)
  await cp(EXECUTABLE, join(root, 'bin/lockkeeper'))
  await cp(await findTestEtcd(), join(root, 'bin/etcd'))
  for (const library of (await run('ldd', [EXECUTABLE])).match(/\/lib\S+/g) ?? []) {
    await cp(library, join(root, library), { dereference: true })
  }
  for (const directory of ['dev', 'tmp']) await mkdir(join(root, directory))
  await run('mknod', [join(root, 'dev/null'), 'c', '1', '3'])
  const demo = ['lockkeeper', 'demo', '--joiners=1', '--json']
  const result = await run('env', ['-i', 'PATH=/bin', '/usr/sbin/chroot', root, ...demo])
  t.match(JSON.parse(result), { with: { clusters: 1 } })
})
