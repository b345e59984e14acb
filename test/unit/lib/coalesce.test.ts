import t from 'tap'
import { coalesceReads } from '../../../src/lib/coalesce.ts'
import { advanceUntilSettled, createVirtualClock } from '../../support/virtual-clock.ts'

t.test('a failed read rejects only for its own callers', async t => {
  const clock = createVirtualClock()
  let reads = 0
  const read = coalesceReads(async () => {
    reads += 1
    if (reads === 1) throw new Error('the first read failed')
    return reads
  }, 100, clock, new AbortController().signal)

  await t.rejects(advanceUntilSettled(clock, read()), /the first read failed/)
  t.same(await advanceUntilSettled(clock, Promise.all([read(), read()])), [2, 2])
})
