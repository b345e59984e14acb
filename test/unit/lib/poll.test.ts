import t from 'tap'
import { systemClock } from '../../../src/lib/clock.ts'
import { backoffMs, poll, pollUntil, repeatEvery, retryUntilOk, waitAtMost } from '../../../src/lib/poll.ts'

const HOUR_MS = 3_600_000

t.test('retries until an attempt succeeds', async t => {
  let count = 0
  t.same(await retryUntilOk(async () => ({ ok: ++count === 3, count }), { intervalMs: 1 }), { ok: true, count: 3 })
})

t.test('makes one attempt even if there is no time left', async t => {
  t.equal(await pollUntil(() => true, { intervalMs: HOUR_MS, timeoutMs: 0 }), true)
  t.equal(await pollUntil(() => false, { intervalMs: HOUR_MS, timeoutMs: 0 }), false)
})

t.test('returns the last failure as soon as the signal aborts', async t => {
  const controller = new AbortController()
  let count = 0
  const options = { intervalMs: HOUR_MS, signal: controller.signal }
  const outcome = retryUntilOk(async () => ({ ok: false, count: ++count }), options)
  setImmediate(() => { controller.abort() })
  t.same(await outcome, { ok: false, count: 1 })
})

t.test('polls on the given clock, and returns the last result once time has run out', async t => {
  let nowMs = 0
  const clock = { ...systemClock, now: () => nowMs, sleep: async (ms: number) => { nowMs += ms } }
  t.equal(await poll(() => nowMs, () => false, { intervalMs: HOUR_MS, timeoutMs: 2.5 * HOUR_MS, clock }), 3 * HOUR_MS)
})

t.test('stops waiting for work that takes too long, and leaves no timer behind otherwise', async t => {
  t.equal(await waitAtMost<unknown>(1, new Promise(() => undefined)), undefined)
  // A timer that was left running would keep this test from exiting.
  t.equal(await waitAtMost(HOUR_MS, Promise.resolve('done')), 'done')
  await t.rejects(waitAtMost(HOUR_MS, Promise.reject(new Error('failed'))), /failed/)
})

t.test('repeats an action until the signal aborts', async t => {
  const controller = new AbortController()
  let count = 0
  await repeatEvery(1, controller.signal, async () => { if (++count === 3) controller.abort() })
  t.equal(count, 3)
})

t.test('doubles the backoff up to its limit', async t => {
  t.same([1, 2, 3, 4, 2_000].map(failures => backoffMs(failures, 5_000)), [1_000, 2_000, 4_000, 5_000, 5_000])
})
