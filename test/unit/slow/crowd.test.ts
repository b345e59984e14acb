/** Tests the rate limits and the queue with far more joiners than the queue holds. */
import type { InjectOptions } from 'fastify'
import t from 'tap'
import type { RetryableReason } from '../../../src/lib/reasons.ts'
import { createTestApp } from '../../support/app.ts'
import { policy } from '../../support/views.ts'
import { setUp } from '../support/admission.ts'
import { countStatuses, freezeTime } from '../support/rate-limits.ts'
import { buildJoinRequest, DRY_RUN_PATH, sendJoin } from '../support/requests.ts'

t.test('does not limit 1,000 joiners that poll with one token from one address', async t => {
  const { app, authorize } = await createTestApp(t)
  freezeTime(t)
  const headers = await authorize()
  await sendJoin(app, 'pending', headers)
  const poll = (index: number): InjectOptions => buildJoinRequest(`n${index}`, headers, { challenge: 'key' })
  t.same(await countStatuses(app, 1_000, index => ({ ...poll(index), url: DRY_RUN_PATH })), { 200: 1_000 })
  t.same(await countStatuses(app, 1_000, poll), { 503: 1_000 })
  t.same(await countStatuses(app, 201, () => buildJoinRequest('k0s', headers)), { 503: 201 })
})

t.test('bounds lease calls by the queue limit when 1,000 joiners poll', async t => {
  const { cluster, join } = await setUp(t)
  join('a')
  await cluster.clock.advance(1_000)
  const countLeaseCalls = (): number => cluster.store.calls.filter(method => method !== 'txn').length
  const before = countLeaseCalls()
  const calls = Array.from({ length: 1_000 }, (_, index) => join(`n${index}`, { holdMs: 0 }))
  await cluster.clock.advance(1)
  const countWaits = (reason: RetryableReason): number =>
    calls.filter(({ result }) => result?.kind === 'wait' && result.reason === reason).length
  t.equal(countWaits('JoinInProgress'), policy.maxQueueLength)
  t.equal(countWaits('QueueFull'), 1_000 - policy.maxQueueLength)
  for (let round = 0; round < 10; round++) {
    for (let index = 0; index < policy.maxQueueLength; index++) join(`n${index}`, { holdMs: 0 })
    await cluster.clock.advance(500)
  }
  t.equal(countLeaseCalls() - before, policy.maxQueueLength + 1, 'one grant per entry and one lock keep-alive')
})
