import { spawnSync } from 'node:child_process'
import t from 'tap'

interface Outcome {
  readonly stdout: string
  readonly signal: string | null
}

/** Runs a process that sends itself signals, and repeats the first that it handles. It exits after handling two. */
function interrupt (sent: readonly NodeJS.Signals[], { once = false, isOnTerminal = false } = {}): Outcome {
  const script = `
    import { syncBuiltinESMExports } from 'node:module'
    import tty from 'node:tty'
    if (${String(isOnTerminal)}) tty.isatty = fd => fd === 0
    syncBuiltinESMExports()
    const signals = await import('${new URL('../../../src/lib/signals.ts', import.meta.url).href}')
    signals.ignoreHangupWithoutTerminal()
    let count = 0
    signals.onInterrupt(signal => {
      console.log(signal)
      if (++count === 2) process.exit()
      process.kill(process.pid, signal)
    }, { once: ${String(once)} })
    for (const signal of ${JSON.stringify(sent)}) process.kill(process.pid, signal)
    setTimeout(() => undefined, 60_000)`
  const args = ['--import=tsx', '--input-type=module', '--eval', script]
  return spawnSync(process.execPath, args, { encoding: 'utf8', env: { PATH: process.env['PATH'] } })
}

t.test('handles a repeated hangup of the terminal on which it started', async t => {
  t.has(interrupt(['SIGHUP'], { isOnTerminal: true }), { stdout: 'SIGHUP\nSIGHUP\n', signal: null })
})

t.test('ignores a hangup if it did not start on a terminal, as under nohup', async t => {
  t.has(interrupt(['SIGHUP', 'SIGTERM']), { stdout: 'SIGTERM\nSIGTERM\n', signal: null })
})

t.test('with `once`, a repeated signal ends the process', async t => {
  t.has(interrupt(['SIGINT'], { once: true }), { stdout: 'SIGINT\n', signal: 'SIGINT' })
})
