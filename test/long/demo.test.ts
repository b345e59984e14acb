/** The demo shows what it says. */
import t from 'tap'
import { readdir, readFile } from 'node:fs/promises'
import { temporaryDirectory, lockkeeper } from '../support/server.ts'
import type { ScenarioResult } from '../../src/demo/scenario.ts'

t.test('without Lockkeeper the cluster falls apart, with it none notices; and nothing is left behind', async t => {
  // A temporary directory of its own: other programs use the machine's.
  const folder = await temporaryDirectory(t)
  process.env['TMPDIR'] = folder
  const { code, stdout, stderr } = await lockkeeper('demo', '--json')
  if (code !== 0) throw new Error(stderr)
  const { without, with: withIt } = JSON.parse(stdout) as { readonly without: ScenarioResult, readonly with: ScenarioResult }

  t.ok(without.clusters > 1 || without.failures > 0)
  t.match(withIt, { clusters: 1, voters: 5, failures: 0 })
  t.ok(withIt.joiners.every(({ clusterId }) => clusterId === withIt.clusterId))

  t.same(await readdir(folder), [])
  const processes = (await readdir('/proc')).filter(name => /^\d+$/.test(name))
  const commands = await Promise.all(processes.map(async pid =>
    readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')))
  t.same(commands.filter(command => command.includes(folder)), [])
})
