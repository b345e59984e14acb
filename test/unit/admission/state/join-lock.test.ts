import t from 'tap'
import { tryAcquireLock } from '../../../../src/admission/state/join-lock.ts'
import type { JoinLock } from '../../../../src/admission/state/join-lock.ts'
import { fail, ok } from '../../../../src/lib/etcd.ts'
import type { EtcdResult } from '../../../../src/lib/etcd.ts'
import { createFakeCluster } from '../../../support/fake-cluster.ts'

const VALUE = { node: 'n', peerAddress: 'https://n:2380', replica: 'r1', since: '' }
const TTL_MS = 10_000
const TIMEOUT = fail('ambiguous', 'timed out')
const REJECTION = fail('unhealthy', 'unhealthy cluster')

/** Reports whether the lock can be acquired as soon as it is released, after calls with the given results. */
async function isFreeAfter (
  results: ReadonlyArray<EtcdResult<void>>, beforeRelease?: (lock: JoinLock) => void
): Promise<boolean> {
  const cluster = createFakeCluster([])
  const acquired = await tryAcquireLock(cluster, VALUE, TTL_MS)
  if (!acquired.ok || acquired.value === undefined) throw new Error('cannot acquire the lock')
  const lock = acquired.value
  for (const result of results) await lock.changeMembership(async () => result)
  beforeRelease?.(lock)
  await lock.release()
  const next = await tryAcquireLock(cluster, VALUE, TTL_MS)
  return next.ok && next.value !== undefined
}

t.test('is free at once if the outcome of the change is known', async t => {
  t.ok(await isFreeAfter([REJECTION]))
  t.ok(await isFreeAfter([TIMEOUT, ok(undefined)]))
  t.ok(await isFreeAfter([TIMEOUT], lock => { lock.confirmChange() }))
})

t.test('is left to expire while a change may still be applied', async t => {
  t.notOk(await isFreeAfter([TIMEOUT]))
  t.notOk(await isFreeAfter([TIMEOUT, REJECTION]), 'a rejected retry confirms nothing')
  t.notOk(await isFreeAfter([], lock => { lock.markUnconfirmed() }))
})
