import { execFile } from 'node:child_process'
import { readdir, readFile } from 'node:fs/promises'
import t from 'tap'
import { promisify } from 'node:util'
import type { ScenarioResult } from '../../../demo/scenario.ts'
import { hasErrorCode } from '../../../src/lib/errors.ts'
import { REPO_ROOT } from '../../support/executable.ts'
import { temporaryDirectory } from '../../support/server.ts'

/** Returns an empty string if the process has exited since it was listed. */
async function readCommandLine (pid: string): Promise<string> {
  try {
    return await readFile(`/proc/${pid}/cmdline`, 'utf8')
  } catch (error) {
    if (hasErrorCode(error, 'ENOENT', 'ESRCH')) return ''
    throw error
  }
}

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
  const clusterIds = new Set(results.with.joiners.map(({ clusterId }) => clusterId))
  t.same([...clusterIds], [results.with.clusterId])

  t.same(await readdir(tempDir), [], 'no files are left')
  const pids = (await readdir('/proc')).filter(name => /^\d+$/.test(name))
  const commands = await Promise.all(pids.map(readCommandLine))
  t.same(commands.filter(command => command.includes(tempDir)), [], 'no processes are left')
})
