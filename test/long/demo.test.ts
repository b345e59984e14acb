import { execFile } from 'node:child_process'
import { readdir, readFile } from 'node:fs/promises'
import t from 'tap'
import { promisify } from 'node:util'
import type { ScenarioResult } from '../../demo/scenario.ts'
import { REPO_ROOT } from '../support/executable.ts'
import { temporaryDirectory } from '../support/server.ts'

t.test('the demo disrupts the cluster only without Lockkeeper, and cleans up afterward', async t => {
  // Use a private TMPDIR, so that other programs' files are not mistaken for leftovers.
  const tempDir = await temporaryDirectory(t)
  // tsx would leave its cache there.
  const env = { ...process.env, TMPDIR: tempDir, TSX_DISABLE_CACHE: '1', NODE_OPTIONS: '' }
  const args = ['--import', 'tsx', 'demo/main.ts', '--json']
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: REPO_ROOT, env })
  const results = JSON.parse(stdout) as Record<'without' | 'with', ScenarioResult>

  t.ok(results.without.clusters > 1 || results.without.failures > 0, 'the naive API causes split brain or an outage')
  t.match(results.with, { clusters: 1, voters: 5, failures: 0 })
  t.ok(results.with.joiners.every(({ clusterId }) => clusterId === results.with.clusterId))

  t.same(await readdir(tempDir), [], 'no files are left')
  const pids = (await readdir('/proc')).filter(name => /^\d+$/.test(name))
  // A process may exit before its command line is read.
  const commands = await Promise.all(pids.map(async pid => readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')))
  t.same(commands.filter(command => command.includes(tempDir)), [], 'no processes are left')
})
