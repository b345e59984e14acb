import t from 'tap'
import { QuorumTracker } from '../../../../src/member/fencing/quorum-tracker.ts'
import type { QuorumHistory } from '../../../../src/member/fencing/rules.ts'
import { createVirtualClock } from '../../../support/virtual-clock.ts'

/** @param checks `+` for each check that succeeds, and `-` for each that fails */
function track (checks: string, intervalMs = 2_000): QuorumHistory {
  const clock = createVirtualClock()
  const tracker = new QuorumTracker(clock, 10_000)
  for (const check of checks) {
    clock.freeze(intervalMs)
    tracker.record(check === '+')
  }
  return tracker.history(0)
}

t.test('quorum is lost once the checks have failed for longer than the timeout', async t => {
  t.has(track(''), { quorum: 'unknown', observedForMs: 0 })
  t.has(track('+-----'), { quorum: 'unknown', sinceLostMs: Infinity })
  t.has(track('+------'), { quorum: 'lost', sinceLostMs: 0 })
  t.has(track('----+----'), { quorum: 'unknown' }, 'a success starts the count again')
})

t.test('a loss is remembered after quorum returns', async t => {
  t.has(track('------++'), { quorum: 'present', sinceLostMs: 4_000, observedForMs: 16_000 })
})

t.test('a pause of this process is not an outage', async t => {
  t.has(track('+-', 3_600_000), { quorum: 'unknown' })
})
