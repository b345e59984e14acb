/** `lockkeeper demo`: shows on real etcd processes what Lockkeeper is for. */
import { Command, Option } from 'commander'
import { CommandError } from '../errors.ts'

interface DemoFlags {
  readonly joiners: string
  readonly json?: true
}

export function demoCommand (): Command {
  return new Command('demo')
    .summary('see what happens when many join at once, without Lockkeeper and with it')
    .description('Starts an etcd cluster of one member and lets several others join at once, ' +
      'first through a usual join API, then through Lockkeeper. It runs real etcd processes ' +
      'on this machine and removes everything at the end. It takes less than a minute.')
    .addOption(new Option('--joiners <n>', 'how many join at once')
      .choices(['1', '2', '3', '4', '5', '6'])
      .default('4'))
    .option('--json', 'print the results as JSON; progress goes to stderr')
    .addHelpText('after', `
Examples:
  lockkeeper demo
  lockkeeper demo --joiners 2 --json
`)
    .action(async (flags: DemoFlags) => { await run(flags) })
}

async function run ({ joiners, json }: DemoFlags): Promise<void> {
  const { ETCD_BINARY_VARIABLE, findEtcd } = await import('../../etcd/process/binary.ts')
  const { formatVersion } = await import('../../etcd/version.ts')
  const { playHalf } = await import('../../demo/scenario.ts')
  const { withoutLockkeeper } = await import('../../demo/without-lockkeeper.ts')
  const { withLockkeeper } = await import('../../demo/with-lockkeeper.ts')
  const { formatComparison, seconds } = await import('../../demo/report.ts')
  const found = await findEtcd()
  if (!found.ok) throw new CommandError(found.message)
  // The demo runs lockkeeper commands, which must not read settings meant for the user's own cluster.
  for (const name of Object.keys(process.env)) {
    if (name.startsWith('LOCKKEEPER_') && name !== ETCD_BINARY_VARIABLE) Reflect.deleteProperty(process.env, name)
  }

  const stopped = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => { stopped.abort() })
  const version = formatVersion(found.etcd.version)
  const progress = json === true ? process.stderr : process.stdout
  const others = joiners === '1'
    ? 'Another member wants to join it'
    : `${joiners} more members want to join it at the same moment`
  const options = {
    etcd: found.etcd.path,
    joiners: Number(joiners),
    stopped: stopped.signal,
    tell: (afterMs: number, words: string) => { progress.write(`${seconds(afterMs).padStart(8)}  ${words}\n`) }
  }
  try {
    progress.write(`m1 is an etcd cluster of one member, which is read and written all the time.
${others}. All are real
etcd ${version} processes on this machine. It takes less than a minute.

1. Without Lockkeeper
   The join API adds a voter for each joiner that asks. etcd counts the voter
   at once, before it runs, and m1 alone is not a majority of two.
   The joiners act like those of k0s in 2024 (k0sproject/k0s#5149): they give up
   after 10 s, restart (there after 10 s, here after 1 s), and then believe that
   they have already joined.

`)
    const without = await playHalf(withoutLockkeeper, options)
    progress.write(`
2. With Lockkeeper
   It lets in one joiner at a time; the others wait. They are 5 s apart because
   etcd accepts a new member only when its voters have been connected that long.

`)
    const withIt = await playHalf(withLockkeeper, options)
    const result = json === true
      ? JSON.stringify({ etcd: version, without, with: withIt }, undefined, 2)
      : `\n${formatComparison(without, withIt)}`
    process.stdout.write(`${result}\n`)
  } catch (error) {
    if (stopped.signal.aborted) throw new CommandError('stopped; nothing is left behind')
    throw error
  }
}
