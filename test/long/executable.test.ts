/** `npm run executable`. Needs root for a root directory of its own, and npm's registry for Node. */
import t from 'tap'
import { execFile } from 'node:child_process'
import { cp, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { findTestEtcd } from '../support/etcd.ts'
import { temporaryDirectory } from '../support/server.ts'

const ROOT = join(import.meta.dirname, '..', '..')
const EXECUTABLE = join(ROOT, 'release', `lockkeeper-linux-${process.arch}`)

const run = async (file: string, args: readonly string[], env: NodeJS.ProcessEnv = process.env): Promise<string> =>
  (await promisify(execFile)(file, args, { cwd: ROOT, env })).stdout

t.before(async () => { await run('npm', ['run', 'executable', process.arch]) })

t.test('it does what the package does', async t => {
  // Not those that tap has set for this file.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(_?TAP|NODE_OPTIONS)/.test(name)))
  const args = ['tap', '--reporter=tap', 'test/integration']
  const output = await run('npx', args, { ...env, TEST_EXECUTABLE: EXECUTABLE })
  t.match(output, /# \{ total: (\d+), pass: \1 \}/)
})

t.test('all fits into one file for Node, too', async t => {
  await run('npm', ['run', 'bundle'])
  const directory = await temporaryDirectory(t)
  await cp(join(ROOT, 'release/lockkeeper.cjs'), join(directory, 'lockkeeper.cjs'))
  const result = await run(process.execPath, [join(directory, 'lockkeeper.cjs'), 'demo', '--joiners=1', '--json'])
  t.match(JSON.parse(result), { with: { clusters: 1, voters: 2 } })
})

t.test('it needs nothing but glibc and an etcd', async t => {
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
