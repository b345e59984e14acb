/** Tests the standalone executable and the bundle. Requires root for chroot, and the npm registry to download Node. */
import { execFile } from 'node:child_process'
import { cp, mkdir, symlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import t from 'tap'
import { runScenario } from '../../../demo/scenario.ts'
import type { ScenarioResult } from '../../../demo/scenario.ts'
import { withLockkeeper } from '../../../demo/with-lockkeeper.ts'
import { findTestEtcd } from '../../support/etcd.ts'
import { buildExecutable, EXECUTABLE, REPO_ROOT } from '../../support/executable.ts'
import { temporaryDirectory } from '../../support/server.ts'

const run = async (file: string, args: readonly string[], env = process.env): Promise<string> =>
  (await promisify(execFile)(file, args, { cwd: REPO_ROOT, env })).stdout

/** Runs `serve`, `token create` and `join` with `program`, as the demo does. */
async function joinOneMember (program: readonly [string, ...string[]], etcdBinary: string): Promise<ScenarioResult> {
  const { signal } = new AbortController()
  return runScenario(withLockkeeper(program), { etcdBinary, joinerCount: 1, signal, onProgress: () => undefined })
}

t.before(buildExecutable)

t.test('the executable passes the integration and standalone tests', async t => {
  // The nested run must not inherit the variables that tap set for this file.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(_?TAP|NODE_OPTIONS)/.test(name)))
  const files = ['test/integration/*.test.ts', 'test/long/commands/*.test.ts', 'test/long/nodes/standalone.test.ts']
  const output = await run('npx', ['tap', '--reporter=tap', ...files], { ...env, TEST_EXECUTABLE: EXECUTABLE })
  t.match(output, /# \{ total: (\d+), pass: \1 \}/)
})

t.test('the single-file bundle runs on Node without node_modules', async t => {
  await run('npm', ['run', 'bundle'])
  const directory = await temporaryDirectory(t)
  await cp(join(REPO_ROOT, 'release/lockkeeper.cjs'), join(directory, 'lockkeeper.cjs'))
  const program = [process.execPath, join(directory, 'lockkeeper.cjs')] as const
  t.match(await joinOneMember(program, await findTestEtcd()), { clusters: 1, voters: 2 })
})

/** The libraries that the README lists: glibc, libstdc++ and libgcc. */
const DOCUMENTED_LIBRARY = /\/(ld-linux[\w-]+|lib(c|dl|m|pthread|stdc\+\+|gcc_s))\.so\.\d$/

t.test('the executable needs only etcd, /proc and the documented libraries', async t => {
  const root = await temporaryDirectory(t)
  await cp(EXECUTABLE, join(root, 'bin/lockkeeper'))
  await cp(await findTestEtcd(), join(root, 'bin/etcd'))
  const libraries = (await run('ldd', [EXECUTABLE])).match(/\/lib\S+/g) ?? []
  for (const library of libraries.filter(path => DOCUMENTED_LIBRARY.test(path))) {
    await cp(library, join(root, library), { dereference: true })
  }
  for (const directory of ['dev', 'proc', 'tmp']) await mkdir(join(root, directory))
  await run('mknod', [join(root, 'dev/null'), 'c', '1', '3'])
  // The link makes a path below `root` valid both inside and outside the chroot.
  await mkdir(dirname(join(root, root)), { recursive: true })
  await symlink('/', join(root, root))
  process.env['TMPDIR'] = join(root, 'tmp')
  // The mount is private to the program, and ends with it.
  const enter = 'mount -t proc proc "$0/proc" && exec env -i PATH=/bin /usr/sbin/chroot "$0" lockkeeper "$@"'
  const program = ['unshare', '--mount', 'sh', '-c', enter, root] as const
  t.match(await joinOneMember(program, join(root, 'bin/etcd')), { clusters: 1, voters: 2 })
})
