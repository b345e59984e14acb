import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import type { Test } from 'tap'
import { UNIT_TEXTS } from '../../../../src/platforms/systemd/units.ts'

const { unit, script } = UNIT_TEXTS.sync
const START = 1_000

/**
 * Runs the script on a simulated clock, and returns the number of seconds between its first two syncs.
 * @param firstSync what the first sync does, as shell code. The schedule is the file `next-sync`.
 * @param afterSleep shell code that runs after each sleep, with the time in `$now`
 */
function measureInterval (t: Test, firstSync: string, afterSleep = ''): number {
  const cwd = t.testdir({ 'now': `${START}\n`, 'sync-loop.sh': script!.text })
  const programs = {
    date: 'cat now',
    sleep: `now=$(($(cat now) + $1)); echo $now > now; ${afterSleep}`,
    sync: `if [ -e synced ]; then cat now; kill $PPID; exit; fi; touch synced; ${firstSync}`
  }
  for (const [name, code] of Object.entries(programs)) {
    writeFileSync(join(cwd, name), `#!/bin/sh\n${code}\n`, { mode: 0o755 })
  }
  const env = { PATH: `${cwd}:${process.env['PATH'] ?? ''}` }
  const { stdout } = spawnSync('/bin/sh', ['sync-loop.sh', 'next-sync', './sync'], { cwd, env, timeout: 20_000 })
  return Number.parseInt(stdout.toString()) - START
}

const schedule = (delay: number): string => `echo ${START + delay} > next-sync`

const CASES: Record<string, readonly [firstSync: string, seconds: number]> = {
  'waits until the scheduled time': [schedule(63), 63],
  'accepts the longest schedule': [schedule(306), 306],
  'continues after a failed sync': [`${schedule(60)}; exit 1`, 60],
  'pauses even if the next sync is overdue': [schedule(-100), 5],
  'does not wait for a clock that was set back': [schedule(307), 5],
  'does not wait without a schedule': ['', 5],
  'does not wait for an empty schedule': [': > next-sync', 5],
  'does not evaluate a malformed schedule': [`echo '${START} + 60' > next-sync`, 5],
  'does not block on a FIFO': ['mkfifo next-sync', 5]
}

for (const [name, [firstSync, seconds]] of Object.entries(CASES)) {
  t.test(name, async t => {
    t.equal(measureInterval(t, firstSync), seconds)
  })
}

t.test('notices a requested sync within ten seconds', async t => {
  t.equal(measureInterval(t, schedule(300), `if [ $now -gt ${START + 15} ]; then rm next-sync; fi`), 25)
})

t.test('the unit runs the script from where it is installed', async t => {
  t.match(unit, `ExecStart=/bin/sh ${script!.path} `)
})
