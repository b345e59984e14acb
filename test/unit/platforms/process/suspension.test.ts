import t from 'tap'
import { SUSPEND_POLL_MS, openNodeLocks, Suspension, tryUseNode } from '../../../../src/platforms/process/suspension.ts'
import { scratchDirectory } from '../../../support/scratch.ts'
import { createVirtualClock } from '../../../support/virtual-clock.ts'

const NEVER = new AbortController().signal

t.test('a suspension is granted only once the node has stopped, and keeps it stopped', async t => {
  const nodeDir = scratchDirectory(t)
  const locks = openNodeLocks(nodeDir)
  const suspension = new Suspension(nodeDir)
  t.teardown(() => { suspension.release() })
  let hasStopped = false
  const release = await tryUseNode(locks, () => {
    hasStopped = true
    release?.()
  })
  await suspension.take(NEVER)
  t.ok(hasStopped)
  t.equal(await tryUseNode(locks, () => undefined), undefined)

  suspension.release()
  const releaseAgain = await tryUseNode(locks, () => undefined)
  t.ok(releaseAgain)
  releaseAgain?.()
})

t.test('a lock that cannot be read does not stop a running node', async t => {
  const clock = createVirtualClock()
  let reads = 0
  async function isLocked (): Promise<boolean> {
    if (reads++ === 0) return false
    throw new Error('EMFILE')
  }
  const release = await tryUseNode({ clock, isLocked, tryLock: async () => () => undefined }, () => t.fail('stopped'))
  await clock.advance(SUSPEND_POLL_MS)
  release?.()
  t.ok(reads > 2, 'it keeps looking')
})
