import t from 'tap'
import { startTimer } from '../../../src/lib/clock.ts'
import type { Timer } from '../../../src/lib/clock.ts'
import { createVirtualClock, flushPromises } from '../../support/virtual-clock.ts'

async function hasEnded ({ ended }: Timer): Promise<boolean> {
  return Promise.race([ended.then(() => true), flushPromises().then(() => false)])
}

t.test('a timer ends when its time has passed', async t => {
  const clock = createVirtualClock()
  const timer = startTimer(clock, 100)
  await clock.advance(99)
  t.notOk(await hasEnded(timer))
  await clock.advance(1)
  t.ok(await hasEnded(timer))
})

t.test('stopping a timer ends it, and cancels its callback', async t => {
  let isCanceled = false
  const clock = { ...createVirtualClock(), after: () => () => { isCanceled = true } }
  const timer = startTimer(clock, 100)
  timer.stop()
  t.ok(await hasEnded(timer))
  t.ok(isCanceled)
})

t.test('a timer without a duration has already ended', async t => {
  t.ok(await hasEnded(startTimer(createVirtualClock(), 0)))
})
