/** `npm run demo` compares concurrent joins with and without Lockkeeper. */
import { join } from 'node:path'
import { Command, Option } from 'commander'
import { runProgram } from '../src/cli/run.ts'
import { formatVersion } from '../src/etcd/version.ts'
import { LockkeeperError } from '../src/lib/errors.ts'
import { onInterrupt } from '../src/lib/signals.ts'
import { findEtcd } from '../src/member/etcd/binary.ts'
import { formatComparison, formatSeconds } from './report.ts'
import { runScenario } from './scenario.ts'
import type { ScenarioOptions } from './scenario.ts'
import { withLockkeeper } from './with-lockkeeper.ts'
import { withoutLockkeeper } from './without-lockkeeper.ts'

interface DemoFlags {
  readonly joiners: string
  readonly json?: true
}

/** npm builds this bundle before it starts the demo. */
const LOCKKEEPER = [process.execPath, join(import.meta.dirname, '..', 'dist', 'lockkeeper.js')] as const

const WITHOUT_LOCKKEEPER_INTRO = `
1. Without Lockkeeper
   The join API adds a voter for every request. etcd counts the new voter toward
   quorum before it has started, and m1 alone is not a majority of two.
   The joiners behave like k0s in 2024 (k0sproject/k0s#5149): they time out
   after 10 s, restart (after 1 s here, 10 s in k0s), and then wrongly assume
   that they have already joined.

`

const WITH_LOCKKEEPER_INTRO = `
2. With Lockkeeper
   Joiners are admitted one at a time. Joins are 5 s apart because etcd accepts
   a new member only after its voters have been connected for that long.

`

async function runDemo ({ joiners, json }: DemoFlags): Promise<void> {
  const lookup = await findEtcd()
  if (!lookup.ok) throw new LockkeeperError(lookup.message)

  const interrupt = new AbortController()
  onInterrupt(() => { interrupt.abort() })
  const version = formatVersion(lookup.etcd.version)
  const progress = json === true ? process.stderr : process.stdout
  const options: ScenarioOptions = {
    etcdBinary: lookup.etcd.path,
    joinerCount: Number(joiners),
    signal: interrupt.signal,
    onProgress: (elapsedMs, message) => { progress.write(`${formatSeconds(elapsedMs).padStart(8)}  ${message}\n`) }
  }
  try {
    progress.write(`m1 is a single-member etcd cluster under continuous read and write load.
${joiners === '1' ? 'One more member tries to join' : `${joiners} more members try to join concurrently`}.
All are real etcd ${version} processes on this host. This takes less than a minute.
`)
    progress.write(WITHOUT_LOCKKEEPER_INTRO)
    const naiveResult = await runScenario(withoutLockkeeper, options)
    progress.write(WITH_LOCKKEEPER_INTRO)
    const lockkeeperResult = await runScenario(withLockkeeper(LOCKKEEPER), options)
    const output = json === true
      ? JSON.stringify({ etcd: version, without: naiveResult, with: lockkeeperResult }, undefined, 2)
      : `\n${formatComparison(naiveResult, lockkeeperResult)}`
    process.stdout.write(`${output}\n`)
  } catch (error) {
    if (interrupt.signal.aborted) throw new LockkeeperError('demo interrupted; all processes and files were cleaned up')
    throw error
  }
}

const program = new Command('npm run demo --')
  .description('Starts a single-member etcd cluster and joins several members concurrently, ' +
    'first through a naive join API and then through Lockkeeper. The demo runs real etcd processes ' +
    'on this host, takes less than a minute, and cleans up on exit.')
  .addOption(new Option('--joiners <n>', 'number of concurrent joiners')
    .choices(['1', '2', '3', '4', '5', '6'])
    .default('4'))
  .option('--json', 'print the results as JSON, and progress to stderr')
  .addHelpText('after', `
Examples:
  npm run demo
  npm run --silent demo -- --joiners 2 --json
`)
  .action(runDemo)

await runProgram(program)
