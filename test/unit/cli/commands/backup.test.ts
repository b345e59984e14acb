import { copyFileSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { REPO_ROOT } from '../../../support/executable.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { lockkeeper, startCommand } from '../../../support/server.ts'

const FIXTURE = join(REPO_ROOT, 'test/fixtures/9db8332d/backup.tar.gz')
/** Creates files as FAT does with its default options. */
const IGNORE_MODES = `const fs = require('node:fs/promises')
const { open } = fs
fs.open = async (path, flags, mode) => {
  const file = await open(path, flags, mode)
  if (mode !== undefined) await file.chmod(0o755)
  return file
}`

t.test('`backup list` and `backup verify` are commands, and take their options on either side', async t => {
  const dataDir = scratchDirectory(t)
  const path = join(dataDir, 'member', 'backups', 'old.tar.gz')
  mkdirSync(join(path, '..'), { recursive: true })
  writeFileSync(join(dataDir, 'member', 'member.json'), '')
  copyFileSync(FIXTURE, path)
  const [listed, verified, ...refused] = await Promise.all([
    lockkeeper('backup', '--json', 'list', `--data-dir=${dataDir}`),
    lockkeeper('backup', 'verify', path, '--json'),
    lockkeeper('backup', 'list', '--no-compare'),
    lockkeeper('backup', 'ls'),
    lockkeeper('backup', 'verfy')
  ])
  const { warnings, ...summary } = JSON.parse(verified.stdout) as Record<string, unknown>
  t.match({ ...summary, warnings }, { path, clusterId: /^[0-9a-f]+$/, etcdCaExpiresAt: /^20/, warnings: Array })
  t.same(JSON.parse(listed.stdout), [summary])
  t.match(refused, [{ code: 2, stderr: './list' }, { code: 2, stderr: './ls' }, { stderr: './verfy' }])
})

t.test('`backup FILE` refuses a file system that ignores the mode, before it reads anything', async t => {
  const directory = scratchDirectory(t)
  const preload = join(scratchDirectory(t), 'ignore-modes.cjs')
  writeFileSync(preload, IGNORE_MODES)
  const backUp = async (...flags: string[]): Promise<string> => {
    const args = ['backup', join(directory, 'backup.tgz'), `--data-dir=${directory}`, ...flags]
    const command = startCommand(t, args, { NODE_OPTIONS: `--require=${preload}` })
    await command.exited
    return command.output()
  }
  const [refused, allowed] = await Promise.all([backUp(), backUp('--allow-insecure-mode')])
  t.match(refused, /0755.*--allow-insecure-mode/s)
  t.match(allowed, /no server/, 'it goes on to look for the cluster')
  t.same(readdirSync(directory), [])
})
