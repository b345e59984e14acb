import t from 'tap'
import type { AdmissionContext } from '../../../src/admission/context.ts'
import { removeMember } from '../../../src/admission/removal.ts'
import type { RemovalOptions } from '../../../src/admission/removal.ts'
import { fakeMemberId, learner, view, voter } from '../../support/views.ts'
import { createVirtualClock } from '../../support/virtual-clock.ts'

const COMMAND = { timeoutMs: 60_000, confirmsOutage: true }

/**
 * Removes a member that is already gone, so that the first successful read with the normal timeouts completes it.
 * @param delaysMs how long etcd takes to respond to each read. The last value applies to all further reads.
 */
async function removeWhileSlow (delaysMs: readonly number[], options: RemovalOptions): Promise<string> {
  const clock = createVirtualClock()
  let readCount = 0
  async function refresh (timeoutFactor = 1): Promise<unknown> {
    const delayMs = delaysMs[readCount++] ?? delaysMs.at(-1)!
    const timeoutMs = 2_000 * timeoutFactor
    await clock.advance(Math.min(delayMs, timeoutMs))
    return delayMs < timeoutMs ? view([voter('m1'), voter('m2')]) : undefined
  }
  const context = { deps: { clock }, views: { refresh, outage: () => undefined } } as unknown as AdmissionContext
  const blocker = await removeMember(context, fakeMemberId('m3'), 'a test', options)
  return blocker?.reason ?? 'removed'
}

t.test('one slow read does not end a command\'s removal', async t => {
  t.equal(await removeWhileSlow([3_000, 3_000, 10], COMMAND), 'removed')
})

t.test('a removal ends if etcd does not respond, or is slow until the timeout', async t => {
  t.equal(await removeWhileSlow([Infinity, Infinity, 10], COMMAND), 'EtcdUnreachable')
  t.equal(await removeWhileSlow([3_000], COMMAND), 'EtcdUnreachable')
})

t.test('a server leaves the retry to its client', async t => {
  t.equal(await removeWhileSlow([3_000, 10], { timeoutMs: 60_000 }), 'EtcdUnreachable')
})

t.test('a removal reports each reason for its wait once', async t => {
  const voters = [voter('m1'), voter('m2'), voter('m3')]
  const joining = view([...voters, learner('m4')])
  const stale = view(voters, { stale: true })
  const views = [joining, joining, stale, stale, undefined, joining, view(voters.slice(0, 2))]
  const clock = { now: () => 0, sleep: async () => undefined }
  const context = { deps: { clock }, views: { refresh: async () => views.shift() } } as unknown as AdmissionContext
  const messages: string[] = []
  const onWait = (message: string): void => { messages.push(message) }
  t.equal(await removeMember(context, fakeMemberId('m3'), 'a test', { ...COMMAND, onWait }), undefined)
  t.equal(messages.length, 3)
  t.match(messages, [/m4.* is joining/, /quorum/, /slowly/])
})
