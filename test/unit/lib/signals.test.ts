import { spawnSync } from 'node:child_process'
import t from 'tap'

/** Runs a process that sends itself `signal`, and again after handling it. It exits when it has handled both. */
function interruptTwice (signal: NodeJS.Signals, once: boolean): { stdout: string, signal: string | null } {
  const script = `
    import { onInterrupt } from '${new URL('../../../src/lib/signals.ts', import.meta.url).href}'
    let count = 0
    onInterrupt(signal => {
      console.log(signal)
      if (++count === 2) process.exit()
      process.kill(process.pid, signal)
    }, { once: ${String(once)} })
    process.kill(process.pid, '${signal}')
    setTimeout(() => undefined, 60_000)`
  const args = ['--import=tsx', '--input-type=module', '--eval', script]
  return spawnSync(process.execPath, args, { encoding: 'utf8', env: { PATH: process.env['PATH'] } })
}

t.test('handles a repeated signal', async t => {
  t.has(interruptTwice('SIGHUP', false), { stdout: 'SIGHUP\nSIGHUP\n', signal: null })
})

t.test('with `once`, a repeated signal ends the process', async t => {
  t.has(interruptTwice('SIGINT', true), { stdout: 'SIGINT\n', signal: 'SIGINT' })
})
