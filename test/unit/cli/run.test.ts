import { spawnSync } from 'node:child_process'
import t from 'tap'
import { REPO_ROOT } from '../../support/executable.ts'

const STUCK_PROGRAM = `import { Command } from 'commander'
import { runProgram } from './src/cli/run.ts'
void runProgram(new Command().action(() => new Promise(() => {})))`

t.test('a command that can never reach its end fails, and says so', async t => {
  const args = ['--import=tsx', '--input-type=module', `--eval=${STUCK_PROGRAM}`]
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: REPO_ROOT, encoding: 'utf8' })
  t.equal(status, 1)
  t.match(stderr, 'stopped before its end')
})
